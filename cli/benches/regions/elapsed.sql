-- Sets :ms to the time from :start to the arrival of this statement.
SELECT round(1000 * extract(epoch FROM statement_timestamp() - :'start'::timestamptz), 1) AS ms \gset
