-- One statement a line, which the role guest of denied-setup.sql runs.

-- == 42501
select * from secret
select * from secret for update
select * from visible for update
select * from visible for key share
select * from shared.peek
insert into visible values (1)
update visible set n = 1
delete from secret
merge into visible v using shared.mine m on v.id = m.id when matched then delete
copy secret to stdout
explain select * from secret
declare c cursor for select * from secret
select nextval('counter')
select setval('counter', 5)
select lo_put(50000, 0, 'x')
select lo_unlink(50000)
lock secret
lock visible in share mode
lock visible in row exclusive mode
lock shared.mine, secret
lock shared.peek
lock shown in access share mode
reindex table secret
reindex index secret_n
cluster secret using secret_n
truncate secret
truncate shared.mine, visible
refresh materialized view kept
refresh materialized view concurrently kept
create table shared.t as select * from secret
create table t (id int)
create table shared.t (id int references secret)
create table shared.t (id int references whole)
create table shared.t (like secret)
create table shared.t () inherits (visible)
create table shared.t partition of whole for values from (10) to (20)
create or replace view shown as select id from secret
create materialized view shared.t as select * from secret
create index on secret (n)
create index on visible ((n + 1))
create sequence s
create type t as enum ('a')
create domain t as int
create collation t from "C"
create extension pg_trgm
create schema s
create or replace function shared.one() returns int language sql as 'select 2'
create aggregate total(int) (sfunc = int4pl, stype = int)
create trigger t before insert on visible for each row execute function pass()
create or replace trigger guard before insert on secret for each row execute function pass()
create policy p on secret using (true)
create statistics s on id, n from secret
create publication p for table secret
create cast (mood as int) with inout
create event trigger e on ddl_command_end execute function announce()
alter event trigger announce disable
drop event trigger announce
create operator <#> (function = int4pl, leftarg = int, rightarg = int)
alter operator shared.<~> (int, int) owner to guest
drop operator shared.<~> (int, int)
create text search configuration t (copy = english)
create role r
create database d
alter table secret add x int
alter table visible drop n
alter table visible alter n type bigint
alter table visible rename to t
alter table visible set schema shared
alter table visible owner to guest
alter table visible set (fillfactor = 50)
alter table secret validate constraint positive
alter table secret disable trigger guard
alter table secret enable row level security
alter table visible add foreign key (id) references shared.mine
alter table whole detach partition part
alter table shared.mine add foreign key (id) references secret
alter table shared.mine add x int references visible
alter table shared.mine inherit visible
alter table shared.mine owner to staff
alter table shared.mine set schema closed
alter table shared.my_whole attach partition visible for values from (0) to (10)
alter index secret_n rename to t
alter index secret_n set (fillfactor = 50)
alter view shown rename to t
alter view shown set (security_barrier = true)
alter materialized view kept rename to t
alter sequence counter restart
alter sequence counter rename to t
alter type mood add value 'sad'
alter type mood owner to guest
alter type pair add attribute c int
alter domain amount set not null
alter domain amount rename to t
alter collation plain owner to guest
alter extension citext update
alter statistics spread rename to t
alter publication sent add table shared.mine
alter publication sent owner to guest
alter text search configuration words rename to t
alter text search configuration words drop mapping for word
alter schema closed rename to t
alter schema shared owner to guest
alter function shared.one() immutable
alter function shared.one() rename to two
alter function shared.one() owner to guest
alter trigger guard on secret rename to t
alter policy everyone on secret using (false)
alter large object 50000 owner to guest
alter role staff login
alter role boss password 'x'
alter role staff rename to t
alter role staff set work_mem = '1MB'
alter database postgres set work_mem = '1MB'
alter database postgres connection limit 1
alter database defaultdb primary region us
alter table secret set locality global
alter default privileges for role staff grant select on tables to guest
comment on table secret is 'x'
comment on column visible.n is 'x'
comment on function shared.one() is 'x'
comment on large object 50000 is 'x'
grant select on secret to guest
grant select (id) on secret to guest
grant usage on sequence counter to guest
grant select on all tables in schema public to guest
grant usage on type mood to guest
grant usage on schema closed to guest
grant select on large object 50000 to guest
grant staff to guest
revoke select on secret from staff
revoke staff from spare
reassign owned by staff to guest
drop owned by staff
drop table secret cascade
drop table shared.my_whole, visible
drop view shown
drop materialized view kept
drop index secret_n
drop sequence counter
drop type mood cascade
drop domain amount
drop collation plain
drop extension citext
drop function shared.one()
drop trigger guard on secret
drop rule "_RETURN" on shown
drop policy everyone on secret
drop statistics spread
drop publication sent
drop cast (mood as bigint)
drop text search configuration words
drop schema closed
drop role spare
drop database postgres

-- == 42501, only in Meridian
alter table secret split at values (5)
alter table secret configure zone using gc.ttlseconds = 600
alter table secret set distribution shared
alter database defaultdb distribute by n
alter tenant 8 isolate
alter system set hba_rules = 'host all all all reject'
pause job :job
resume job :job
cancel job :job
create schedule s recurring '30 2 * * *' as select 1
pause schedule nightly
resume schedule nightly
drop schedule nightly

-- == 42703
select missing from secret

-- == 00000
prepare p as update secret set n = 1; deallocate p
analyze secret
grant select on visible to staff
revoke select on visible from public
grant execute on function shared.one() to staff
