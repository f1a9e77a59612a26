models:
  - name: revenue
    description: Paid orders by region
    columns:
      - name: region
        description: The sales region
        data_tests: [unique, not_null]
