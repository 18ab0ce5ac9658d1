/* Conditions on the rows of pg_database, for the queries that choose databases to connect to. */
#ifndef PGQUORUM_DATABASES_H
#define PGQUORUM_DATABASES_H

/* A limit of -2 marks a half-dropped database. */
#define DATABASE_IS_OPEN "datallowconn AND datconnlimit <> -2"
/* A session in a template would block CREATE DATABASE. */
#define DATABASE_IS_ORDINARY DATABASE_IS_OPEN " AND NOT datistemplate"

#endif
