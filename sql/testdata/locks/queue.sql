-- A job queue that is laid out like that of pg-boss 12, and takes the same locks in the same order.
-- Each part starts with a line "-- == ROLE". A worker repeats its part; "create" parts run in turn.

-- == setup
create type stage as enum ('waiting', 'running', 'done');
create function clock() returns timestamptz language sql stable as 'select now()';
create table queue (name text primary key, fallback text references queue, is_paused bool);
create table job (
    name text not null, id uuid not null default gen_random_uuid(), fallback text, tag text,
    stage stage not null default 'waiting', due timestamptz not null default clock(),
    primary key (name, id)
) partition by list (name);
create function equip(part text) returns void language plpgsql as $$ begin
    execute format('create table %I (like job including defaults)', part);
    execute format('alter table %I add primary key (name, id)', part);
    execute format('alter table %I add foreign key (name) references queue
        on delete restrict deferrable initially deferred', part);
    execute format('alter table %I add foreign key (fallback) references queue
        on delete restrict deferrable initially deferred', part);
    execute format('create index on %I (name, due) where stage = ''waiting''', part);
    execute format('create unique index on %I (name, coalesce(tag, '''')) where tag > ''''', part);
end $$;
create function add_queue(name text) returns void language plpgsql as $$ begin
    insert into queue values (name) on conflict do nothing;
    perform equip(name);
    execute format('alter table %I add check (name = %L)', name, name);
    -- Statements take no virtual time, and the workers must meet the open change.
    perform pg_sleep(0.2);
    execute format('alter table job attach partition %I for values in (%L)', name, name);
end $$;
select equip('common');
alter table job attach partition common default;
insert into queue values ('plain');
select add_queue('own');
-- == worker
insert into common (name) select name from queue where name = 'plain'
-- == worker
insert into own (name) select name from queue where name = 'own'
-- == worker
with next as (
    select id from common where name = 'plain' and stage = 'waiting' and due <= clock()
    and not exists (select from queue where name = 'plain' and is_paused)
    order by due limit 5 for update skip locked
) update common c set stage = 'running' from next where c.name = 'plain' and c.id = next.id
-- == worker
with next as (
    select id from own where name = 'own' and stage = 'waiting' and due <= clock()
    and not exists (select from queue where name = 'own' and is_paused)
    order by due limit 5 for update skip locked
) update own o set stage = 'running' from next where o.name = 'own' and o.id = next.id
-- == worker
update common set stage = 'done' where name = 'plain' and stage = 'running'
-- == worker
select name, (select count(*) from job where job.name = queue.name) from queue
-- == create
begin; set local lock_timeout = 30000; select pg_advisory_xact_lock(1); select add_queue('first'); commit
-- == create
begin; set local lock_timeout = 30000; select pg_advisory_xact_lock(1); select add_queue('second'); commit
-- == check
select (select count(*) = 4 from pg_inherits where inhparent = 'job'::regclass) and count(*) = 40 from job
