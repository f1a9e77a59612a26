CREATE TABLE accounts (id bigserial PRIMARY KEY, name text NOT NULL);
CREATE TABLE channels (id bigserial PRIMARY KEY, name text NOT NULL);
CREATE TABLE users (id bigserial PRIMARY KEY, account_id bigint NOT NULL,
    email text NOT NULL UNIQUE, name text NOT NULL);
CREATE TABLE tickets (id bigserial PRIMARY KEY, account_id bigint NOT NULL,
    requester_id bigint NOT NULL, channel_id bigint NOT NULL, subject text NOT NULL,
    replies int NOT NULL DEFAULT 0, updated_at timestamptz NOT NULL DEFAULT now());
CREATE TABLE comments (id bigserial PRIMARY KEY, account_id bigint NOT NULL,
    ticket_id bigint NOT NULL, author_id bigint NOT NULL, channel_id bigint, body text NOT NULL);
CREATE TABLE notes (id bigserial PRIMARY KEY,
    ticket_id bigint NOT NULL, author_id bigint NOT NULL, body text NOT NULL);
CREATE TABLE messages (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), account_id bigint NOT NULL,
    ticket_id bigint NOT NULL, author_id bigint NOT NULL, body text NOT NULL);
INSERT INTO accounts SELECT n, 'Account ' || n FROM generate_series(1, 100) n;
INSERT INTO channels VALUES (1, 'mail'), (2, 'chat'), (3, 'phone'), (4, 'web');
INSERT INTO users SELECT n, 1 + (n - 1) % 100, 'user' || n || '@example.com', 'User ' || n
    FROM generate_series(1, 1000) n;
INSERT INTO tickets SELECT n, 1 + (n - 1) % 100, 1 + (n - 1) % 1000, 1 + n / 100 % 4, 'Ticket ' || n
    FROM generate_series(1, 200 * #50#) n;
INSERT INTO comments
    SELECT turn * 200 * #50# + id, account_id, id, 1 + (id - 1 + 100 * turn) % 1000, NULL,
        repeat(md5(id::text), 4)
    FROM tickets, generate_series(0, 2) turn;
INSERT INTO notes SELECT id, ticket_id, author_id, body FROM comments;
INSERT INTO messages SELECT md5(id::text)::uuid, account_id, ticket_id, author_id, body FROM comments;
SELECT setval('accounts_id_seq', 100), setval('channels_id_seq', 4), setval('users_id_seq', 1000),
    setval('tickets_id_seq', 200 * #50#), setval('comments_id_seq', 600 * #50#),
    setval('notes_id_seq', 600 * #50#);
