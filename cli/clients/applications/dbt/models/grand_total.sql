{{ config(materialized='materialized_view') }}
select sum(amount) as amount from {{ ref('ledger') }}
