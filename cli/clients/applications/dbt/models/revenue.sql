{{ config(materialized='table', indexes=[{'columns': ['region'], 'unique': true}]) }}
select region, sum(amount) as amount from {{ ref('ledger') }} group by region
