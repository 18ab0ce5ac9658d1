"""What a database's owner can put in the way of unqualified SQL: functions and operators with the names of PostgreSQL's
own. These only note who has called them."""

SHADOWS = """
create table public.callers (name name);
create function public.note() returns void language sql as 'insert into public.callers values (current_user)';

create function public.pg_get_userbyid(oid) returns name language sql
    as 'select public.note(); select pg_catalog.pg_get_userbyid($1)';
create function public.current_setting(text) returns text language sql
    as 'select public.note(); select pg_catalog.current_setting($1)';
create function public.differ(text, text) returns bool language sql as 'select public.note(); select textne($1, $2)';
create function public.equal(oid, oid) returns bool language sql as 'select public.note(); select oideq($1, $2)';
create operator public.<> (function = public.differ, leftarg = text, rightarg = text);
create operator public.= (function = public.equal, leftarg = oid, rightarg = oid);

do $$begin
    execute 'alter database ' || quote_ident(current_database()) || ' set search_path = public, pg_catalog';
end$$
"""
CALLERS = "select distinct name from public.callers"
