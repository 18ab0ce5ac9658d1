#include "cli/client/statement.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/scoped.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static void test_a_statement_ends_only_at_its_last_line(void **state)
{
    static const char *const statements[] = {
        "SELECT 'a;\n'';', \"b;\n\"\";\";",
        "SELECT '\\';",
        "SELECT E'\\';\n\\\\';",
        "SELECT $a$;\n$$;$b$;\n$a$, a$b$, $1;",
        "SELECT /* ;\n/* ; */ ; */ 1 -- ;'\n;",
        "CREATE RULE r AS ON INSERT TO t DO (SELECT 1;\nSELECT 2;\n);",
        "CREATE FUNCTION f(begin int) RETURNS int\nBEGIN ATOMIC\nSELECT CASE WHEN true THEN 1 END;\nSELECT 2;\nEND;",
        "BEGIN;",
        "CREATE FUNCTION f() RETURNS int BEGIN\nATOMIC SELECT 1;\nEND;",
        "/* a\n/* b\n*/ ;\n*/ SELECT E'a\\\n\\';\n''\n', $$\n$ $\n$$;",
    };

    (void)state;
    EACH_OF(statements, LENGTH_OF(statements), sql) {
        struct sql_split split = {0};
        buf_auto text = {.max = 1000};

        for (const char *at = *sql; *at != '\0'; at++) {
            buf_append(&text, at, 1);
            if (*at == '\n')
                assert_int_equal(sql_statement_len(&split, buf_cstr(&text)), 0);
        }
        buf_printf(&text, " SELECT 3;\n");
        assert_int_equal(sql_statement_len(&split, buf_cstr(&text)), strlen(*sql));
        assert_false(split.ambiguous);
    }
}

/* The text read so far is overwritten with tokens that would end the statement, if they were read again. */
static void test_a_long_literal_or_comment_is_read_once(void **state)
{
    static const char *const forms[][2] = {{"'", "';"}, {"$$", "$$;"}, {"/*", "*/;"}};

    (void)state;
    EACH_OF(forms, LENGTH_OF(forms), form) {
        struct sql_split split = {0};
        buf_auto text = {.max = 1000};

        buf_printf(&text, "%s       \n", (*form)[0]);
        assert_int_equal(sql_statement_len(&split, buf_cstr(&text)), 0);
        memcpy(text.bytes + 3, (*form)[1], strlen((*form)[1]));
        buf_printf(&text, "%s", (*form)[1]);
        assert_int_equal(sql_statement_len(&split, buf_cstr(&text)), text.len);
    }
}

static void test_what_psql_would_read_otherwise_is_noticed(void **state)
{
    static const char *const statements[] = {"SELECT 1 \\! true\n;", "SELECT E'a'\n'b';", "SELECT (e'a' -- c\n'b');"};

    (void)state;
    EACH_OF(statements, LENGTH_OF(statements), sql) {
        struct sql_split split = {0};

        (void)sql_statement_len(&split, *sql);
        assert_true(split.ambiguous);
    }
}

static void test_only_a_plain_change_of_owner_gets_the_owners_rights(void **state)
{
    static const char *const ordinary[] = {
        "ALTER TABLE t ADD c int DEFAULT f(), OWNER TO a;",
        "ALTER TABLE t OWNER TO a, ADD c int DEFAULT f();",
        "ALTER TABLE t ADD c text DEFAULT f() || E''\n'\\'(', OWNER TO a;",
        "ALTER TABLE t RENAME COLUMN owner TO a;",
        "GRANT a TO b;",
    };

    (void)state;
    EACH_OF(ordinary, LENGTH_OF(ordinary), sql)
        assert_int_equal(statement_kind(*sql), STATEMENT_ORDINARY);
    assert_int_equal(statement_kind("ALTER FUNCTION s.f(a int, b int) OWNER TO a;"), STATEMENT_OWNER);
    assert_int_equal(statement_kind("ALTER TABLE s.rename OWNER TO a;"), STATEMENT_OWNER);
    assert_int_equal(statement_kind("ALTER ROLE a PASSWORD 'IN DATABASE';"), STATEMENT_OF_SERVER);
    assert_int_equal(statement_kind("ALTER ROLE a SET x = y IN DATABASE d;"), STATEMENT_OF_SERVER);
}

static const char *by_use(void *ctx, enum name_use use, const char *name)
{
    (void)ctx;
    if (use == NAME_GRANTEE)
        return name;
    return use == NAME_DATABASE ? "stage" : "actor";
}

static void test_names_are_replaced(void **state)
{
    static const char *const pairs[][2] = {
        {"ALTER TABLE s.\"OWNER TO x\" OWNER TO a;", "ALTER TABLE s.\"OWNER TO x\" OWNER TO \"actor\";"},
        {"GRANT ALL ON DATABASE d TO PUBLIC, \"A\"\"b\";",
         "GRANT ALL ON DATABASE \"stage\" TO \"public\", \"A\"\"b\";"},
        {"ALTER ROLE a IN DATABASE d SET x TO y;", "ALTER ROLE \"actor\" IN DATABASE \"stage\" SET x TO y;"},
        {"ALTER DATABASE d SET app.owner TO 'y';", "ALTER DATABASE \"stage\" SET app.owner TO 'y';"},
        {"CREATE POLICY p ON t USING (a SIMILAR TO b);", "CREATE POLICY p ON t USING (a SIMILAR TO b);"},
    };

    (void)state;
    for (size_t i = 0; i < LENGTH_OF(pairs); i++) {
        buf_auto out = {.max = 1000};

        statement_rename(pairs[i][0], by_use, NULL, &out);
        assert_string_equal(buf_cstr(&out), pairs[i][1]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_statement_ends_only_at_its_last_line),
        cmocka_unit_test(test_a_long_literal_or_comment_is_read_once),
        cmocka_unit_test(test_what_psql_would_read_otherwise_is_noticed),
        cmocka_unit_test(test_only_a_plain_change_of_owner_gets_the_owners_rights),
        cmocka_unit_test(test_names_are_replaced),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
