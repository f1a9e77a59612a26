select id, region, amount from {{ ref('orders') }} where status = 'paid'
