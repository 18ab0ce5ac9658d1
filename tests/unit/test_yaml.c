#include "pgquorum/config/config.h"
#include "pgquorum/config/nesting.h"
#include "pgquorum/base/err.h"
#include "config/yaml_read.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* YAML in, JSON (keys sorted) out; the same again after a round through yaml_dump(). */
static const struct {
    const char *yaml, *json;
} values[] = {
    {"", "null"},
    {"# nothing", "null"},
    {"---\n...\n", "null"},
    {"~", "null"},
    {"null", "null"},
    {"Null", "null"},
    {"nULL", "\"nULL\""},
    {"on", "true"},
    {"On", "true"},
    {"ON", "true"},
    {"oN", "\"oN\""},
    {"yes", "true"},
    {"true", "true"},
    {"off", "false"},
    {"No", "false"},
    {"FALSE", "false"},
    {"y", "\"y\""},
    {"n", "\"n\""},
    {"'on'", "\"on\""},
    {"\"no\"", "\"no\""},
    {"0", "0"},
    {"-0", "0"},
    {"42", "42"},
    {"+42", "42"},
    {"-42", "-42"},
    {"1_000", "1000"},
    {"0644", "420"},
    {"-010", "-8"},
    {"08", "\"08\""},
    {"0x1F", "31"},
    {"0X1F", "\"0X1F\""},
    {"0b101", "5"},
    {"0o7", "\"0o7\""},
    {"1:30", "90"},
    {"190:20:30", "685230"},
    {"1:60", "\"1:60\""},
    {"10.0.0.1:7008", "\"10.0.0.1:7008\""},
    {"127.0.0.1", "\"127.0.0.1\""},
    {"9223372036854775807", "9223372036854775807"},
    {"9223372036854775808", "\"9223372036854775808\""},
    {"0x", "\"0x\""},
    {"0b", "\"0b\""},
    {"_1", "\"_1\""},
    {"1.5", "1.5"},
    {"-1.5", "-1.5"},
    {".5", "0.5"},
    {"-.5", "\"-.5\""},
    {"1.", "1.0"},
    {"1e3", "\"1e3\""},
    {"1.0e3", "\"1.0e3\""},
    {"1.0e+3", "1000.0"},
    {"1.5e-2", "0.014999999999999999"},
    {"1:30.5", "90.5"},
    {".", "\".\""},
    {"..", "\"..\""},
    {".inf", "\".inf\""},
    {"-.INF", "\"-.INF\""},
    {".nan", "\".nan\""},
    {"1.0e+999", "\"1.0e+999\""},
    {"2026-01-31", "\"2026-01-31\""},
    {"2026-01-31 10:00:00", "\"2026-01-31 10:00:00\""},
    {"=", "\"=\""},
    {"!!str 12", "\"12\""},
    {"! 12", "12"},
    {"!!int 12", "12"},
    {"!!float 12", "12"},
    {"!!bool on", "true"},
    {"!!null ''", "null"},
    {"[]", "[]"},
    {"{}", "{}"},
    {"[1, a, [b]]", "[1,\"a\",[\"b\"]]"},
    {"- - 1\n  - 2\n- {a: 1}\n-\n", "[[1,2],{\"a\":1},null]"},
    {"a: 1\nb:\n- x\n- y\nc:\n  d: {}\n", "{\"a\":1,\"b\":[\"x\",\"y\"],\"c\":{\"d\":{}}}"},
    {"on: off\n1: 2\n~: 3\n", "{\"1\":2,\"on\":false,\"~\":3}"},
    {"a: 1\na: 2\n", "{\"a\":2}"},
    {"a: |\n  two\n  lines\n", "{\"a\":\"two\\nlines\\n\"}"},
    {"a: >\n  one\n  line\n", "{\"a\":\"one line\\n\"}"},
    {"a: &x 1\nb: *x\n", "{\"a\":1,\"b\":1}"},
    {"a: &x [1]\nb: [*x, *x]\n", "{\"a\":[1],\"b\":[[1],[1]]}"},
    {"&k key: 1\nb: *k\n", "{\"b\":\"key\",\"key\":1}"},
    {"a: &k key\n*k : 2\n", "{\"a\":\"key\",\"key\":2}"},
    {"a: &x {p: 1, q: 2}\nb: {<<: *x, q: 3}\n",
     "{\"a\":{\"p\":1,\"q\":2},\"b\":{\"p\":1,\"q\":3}}"},
    {"a: &x {p: 1}\nb: {p: 3, <<: *x}\n", "{\"a\":{\"p\":1},\"b\":{\"p\":3}}"},
    {"- &x {p: 1}\n- &y {p: 2, q: 2}\n- {<<: [*x, *y]}\n",
     "[{\"p\":1},{\"p\":2,\"q\":2},{\"p\":1,\"q\":2}]"},
    {"- &x {p: 1}\n- &y {p: 2}\n- {<<: *x, <<: *y}\n", "[{\"p\":1},{\"p\":2},{\"p\":2}]"},
    {"'<<': 1\n", "{\"<<\":1}"},
    {"a.b: 1\n", "{\"a.b\":1}"},
    {"? a\n: 1\n", "{\"a\":1}"},
    {"\"\\u20ac\\n\\t\\x01\": \"\\U0001F418\"",
     "{\"\xe2\x82\xac\\n\\t\\u0001\":\"\xf0\x9f\x90\x98\"}"},
};

static char *to_json(const json_t *value)
{
    return json_dumps(value, JSON_ENCODE_ANY | JSON_COMPACT | JSON_SORT_KEYS);
}

static void test_values(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof(values) / sizeof(values[0]); i++) {
        char errmsg[ERRMSG_LEN] = "", *text;
        json_t *value = NULL, *again = NULL;
        struct buf b;
        if (yaml_parse(values[i].yaml, strlen(values[i].yaml), &value, errmsg) != 0)
            fail_msg("%s: %s", values[i].yaml, errmsg);
        text = to_json(value);
        if (strcmp(text, values[i].json) != 0)
            fail_msg("%s: %s", values[i].yaml, text);
        free(text);
        buf_init(&b, 65536);
        yaml_dump(value, &b);
        assert_false(b.failed);
        if (yaml_parse(buf_cstr(&b), b.len, &again, errmsg) != 0)
            fail_msg("%s: %s", buf_cstr(&b), errmsg);
        if (!json_equal(value, again))
            fail_msg("%s is not the same again: %s", values[i].yaml, buf_cstr(&b));
        buf_close(&b);
        json_decref(value);
        json_decref(again);
    }
}

static void test_errors(void **state)
{
    static const struct {
        const char *yaml, *place;
    } cases[] = {
        {"a: [", "2:1: "},
        {"a: b: c", "1:5: "},
        {"a: 1\n b: 2\n", "2:3: "},
        {"a:\n\tb: 1\n", "2:1: "},
        {"*x", "1:1: unknown alias"},
        {"a: &x [*x]", "1:8: unknown alias"},
        {"- 1\n--- 2\n", "2:1: expected one document only"},
        {"[a]: 1", "1:1: expected text as the key"},
        {"{a: 1}: 1", "1:1: expected text as the key"},
        {"a: &x [1]\n*x : 2\n", "2:1: expected text as the key"},
        {"<<: 1", "1:1: expected a map"},
        {"a: {<<: [1]}", "1:5: expected a map"},
        {"!!binary abc", "1:1: unknown tag"},
        {"!foo abc", "1:1: unknown tag"},
        {"!!set {a}", "1:1: unknown tag"},
        {"!!python/object:os.system x", "1:1: unknown tag"},
        {"!!int abc", "1:1: the value does not fit its tag"},
        {"\"a\\0b\"", "1:1: a NUL"},
        {"\"a\\0b\": 1", "1:1: a NUL"},
        {"'unterminated", "1:1"},
        {"a: \xff", "1:"},
        {"@a", "1:1: "},
        {"%YAML 9.9\n---\n", "1:1: "},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        char errmsg[ERRMSG_LEN] = "";
        json_t *value = NULL;
        int rv = yaml_parse(cases[i].yaml, strlen(cases[i].yaml), &value, errmsg);
        if (rv != ERR_INVALID || strncmp(errmsg, cases[i].place, strlen(cases[i].place)) != 0)
            fail_msg("%s: %d %s", cases[i].yaml, rv, errmsg);
        assert_null(value);
    }
}

static void test_hints(void **state)
{
    static const struct {
        const char *yaml, *place, *hint;
    } cases[] = {
        {"a:\n\tb: 1\n", "2:1: ", "indent with spaces"},
        {"a:\n  b: 1\n\tc: 2\n", "3:1: ", "indent with spaces"},
        {"a:\n  - x\n  \t- y: 1\n", "3:3: ", "indent with spaces"},
        {"\xc3\xa4: @secret\n", "1:4: ", "must be put in quotes"},
        {"a:\n  - `secret\n", "2:5: ", "must be put in quotes"},
        {"a: 1\nb:\xc2\xa0secret\nc: 2\n", "2:3: ", "no-break space"},
        {"a:\n  b:\xc2\xa0secret\n  c: 2\n", "2:5: ", "no-break space"},
        {"a:\n  b: 1\n\xc2\xa0 c: 2\n  d: 3\n", "3:1: ", "no-break space"},
        {"a: 1\n...\n\nraft:\n  b: 2\n", "4:1: ", "after the \"...\" on line 2"},
        {"{\"a\": 1,\n \"b\" 2}", "2:6: ", "expected ',' or '}'"},
    };
    char errmsg[ERRMSG_LEN];
    json_t *value = NULL;

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        assert_int_equal(yaml_parse(cases[i].yaml, strlen(cases[i].yaml), &value, errmsg), ERR_INVALID);
        if (strstr(errmsg, cases[i].place) != errmsg || strstr(errmsg, cases[i].hint) == NULL ||
            strstr(errmsg, "secret") != NULL)
            fail_msg("%s: %s", cases[i].yaml, errmsg);
    }
    assert_int_equal(yaml_parse("a: 1\n...\n# end\n", 15, &value, errmsg), 0);
    json_decref(value);
}

/* A text of 400 kB is repeated as a value, inside a list, as a key inside a map, and as a key. */
static void test_expanded_size(void **state)
{
    static const char *const shapes[][3] = {
        {"s: &s ", "", "*s,"}, {"s: &s [", "]", "*s,"}, {"s: &s {? ", " : 1}", "*s,"}, {"s: &s ", "", "{*s : 1},"}};
    enum { LEN = 400000, FIT = YAML_EXPANDED_MAX / LEN };

    (void)state;
    for (size_t i = 0; i < sizeof(shapes) / sizeof(shapes[0]); i++) {
        for (unsigned uses = FIT; uses <= FIT + 1; uses++) {
            char errmsg[ERRMSG_LEN] = "";
            json_t *value = NULL;
            struct buf text;

            buf_init(&text, YAML_LEN_MAX);
            buf_printf(&text, "%sx%0*d%s\nl: [", shapes[i][0], LEN, 0, shapes[i][1]);
            for (unsigned k = 0; k < uses; k++)
                buf_printf(&text, "%s", shapes[i][2]);
            buf_printf(&text, "]");
            assert_int_equal(yaml_parse(buf_cstr(&text), text.len, &value, errmsg), uses == FIT ? 0 : ERR_INVALID);
            assert_true(uses == FIT || strstr(errmsg, "expands to more than 8 MB") != NULL);
            json_decref(value);
            buf_close(&text);
        }
    }
}

static int parse_repeated(const char *part, size_t n, const char *tail, char *errmsg)
{
    size_t len = strlen(part);
    char *text = malloc(len * n + strlen(tail) + 1);
    json_t *value = NULL;
    int rv;

    for (size_t i = 0; i < n; i++)
        memcpy(text + i * len, part, len);
    strcpy(text + len * n, tail);
    rv = yaml_parse(text, strlen(text), &value, errmsg);
    free(text);
    json_decref(value);
    return rv;
}

static void test_bounds(void **state)
{
    char errmsg[ERRMSG_LEN], bomb[4096];
    json_t *value = NULL;
    size_t len;

    (void)state;
    assert_int_equal(parse_repeated("[", NESTING_MAX, "", errmsg), ERR_INVALID);
    assert_null(strstr(errmsg, "deeply"));
    assert_int_equal(parse_repeated("[", NESTING_MAX + 1, "", errmsg), ERR_INVALID);
    assert_non_null(strstr(errmsg, "nested too deeply"));
    assert_int_equal(parse_repeated("[", 900, "", errmsg), ERR_INVALID);
    assert_int_equal(parse_repeated("- ", 100000, "", errmsg), ERR_INVALID);
    assert_int_equal(parse_repeated("- 1\n", YAML_NODES_MAX - 1, "", errmsg), 0);
    assert_int_equal(parse_repeated("- 1\n", YAML_NODES_MAX, "", errmsg), ERR_INVALID);
    assert_non_null(strstr(errmsg, "too many values"));
    assert_int_equal(parse_repeated("#", YAML_LEN_MAX + 1, "", errmsg), ERR_INVALID);
    assert_non_null(strstr(errmsg, "bytes"));
    assert_int_equal(parse_repeated("#", YAML_LEN_MAX, "", errmsg), 0);
    /* every level unfolds to ten of the level below */
    len = (size_t)snprintf(bomb, sizeof(bomb), "a0: &a0 x\n");
    for (int i = 1; i < 20; i++)
        len += (size_t)snprintf(bomb + len, sizeof(bomb) - len,
                                "a%d: &a%d [*a%d,*a%d,*a%d,*a%d,*a%d,*a%d,*a%d,*a%d,*a%d,*a%d]\n",
                                i, i, i - 1, i - 1, i - 1, i - 1, i - 1, i - 1, i - 1, i - 1, i - 1,
                                i - 1);
    assert_int_equal(yaml_parse(bomb, len, &value, errmsg), ERR_INVALID);
    assert_non_null(strstr(errmsg, "too many values"));
    /* nesting by aliases counts, too */
    len = (size_t)snprintf(bomb, sizeof(bomb), "a0: &a0 [x]\n");
    for (int i = 1; i < 80; i++)
        len += (size_t)snprintf(bomb + len, sizeof(bomb) - len, "a%d: &a%d [*a%d]\n", i, i, i - 1);
    assert_int_equal(yaml_parse(bomb, len, &value, errmsg), ERR_INVALID);
    assert_non_null(strstr(errmsg, "nested too deeply"));
}

static void test_positions(void **state)
{
    static const char text[] =
        "a: 1\nb:\n  c: 2\n  d:\n  - x\n  -  y\n'e.f': {g: 1}\na: 3\nb2: {<<: {z: 1}}\n";
    static const struct {
        const char *path, *place;
    } cases[] = {{"a", "8:1"},      {"b", "2:1"},     {"b.c", "3:3"}, {"b.d[0]", "5:5"},
                 {"b.d[1]", "6:6"}, {"e.f.g", "7:9"}, {"b2", "9:1"}};
    json_t *value, *positions, *duplicates;
    char errmsg[ERRMSG_LEN];

    (void)state;
    assert_int_equal(
        yaml_parse_positions(text, strlen(text), &value, &positions, &duplicates, errmsg), 0);
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
        assert_string_equal(json_string_value(json_object_get(positions, cases[i].path)),
                            cases[i].place);
    assert_int_equal(json_array_size(duplicates), 1);
    assert_string_equal(json_string_value(json_array_get(duplicates, 0)), "8:1: a");
    json_decref(value);
    json_decref(positions);
    json_decref(duplicates);
}

/* Byte for byte what PyYAML's safe_dump(default_flow_style=False, allow_unicode=True) writes. */
static void test_dump(void **state)
{
    static const struct {
        const char *json, *yaml;
    } cases[] = {
        {"{}", "{}\n"},
        {"[]", "[]\n"},
        {"{\"b\":1,\"a\":[1,2],\"c\":{\"y\":null,\"x\":true}}",
         "a:\n- 1\n- 2\nb: 1\nc:\n  x: true\n  y: null\n"},
        {"{\"a\":[]}", "a: []\n"},
        {"{\"a\":{}}", "a: {}\n"},
        {"[[1,[2]],{\"a\":1,\"b\":[3]},[]]", "- - 1\n  - - 2\n- a: 1\n  b:\n  - 3\n- []\n"},
        {"{\"a\":\"on\"}", "a: 'on'\n"},
        {"{\"a\":\"0644\"}", "a: '0644'\n"},
        {"{\"a\":\"101\"}", "a: '101'\n"},
        {"{\"a\":\"1.5\"}", "a: '1.5'\n"},
        {"{\"a\":\"1e3\"}", "a: 1e3\n"},
        {"{\"a\":\"\"}", "a: ''\n"},
        {"{\"a\":\"null\"}", "a: 'null'\n"},
        {"{\"a\":\"~\"}", "a: '~'\n"},
        {"{\"a\":\"y\"}", "a: y\n"},
        {"{\"a\":\"it's\"}", "a: it's\n"},
        {"{\"a\":\"'q'\"}", "a: '''q'''\n"},
        {"{\"a\":\"a: b\"}", "a: 'a: b'\n"},
        {"{\"a\":\"a:b\"}", "a: a:b\n"},
        {"{\"a\":\"a #b\"}", "a: 'a #b'\n"},
        {"{\"a\":\"a#b\"}", "a: a#b\n"},
        {"{\"a\":\"#b\"}", "a: '#b'\n"},
        {"{\"a\":\"- b\"}", "a: '- b'\n"},
        {"{\"a\":\"-b\"}", "a: -b\n"},
        {"{\"a\":\"-\"}", "a: '-'\n"},
        {"{\"a\":\"?x\"}", "a: ?x\n"},
        {"{\"a\":\"*\"}", "a: '*'\n"},
        {"{\"a\":\"{x}\"}", "a: '{x}'\n"},
        {"{\"a\":\"x{y}\"}", "a: x{y}\n"},
        {"{\"a\":\"%p\"}", "a: '%p'\n"},
        {"{\"a\":\"cp %p /x/%f\"}", "a: cp %p /x/%f\n"},
        {"{\"a\":\" x\"}", "a: ' x'\n"},
        {"{\"a\":\"x \"}", "a: 'x '\n"},
        {"{\"a\":\"---\"}", "a: '---'\n"},
        {"{\"a\":\"=\"}", "a: '='\n"},
        {"{\"a\":\"2026-01-31\"}", "a: '2026-01-31'\n"},
        {"{\"a\":\"1:30\"}", "a: '1:30'\n"},
        {"{\"a\":\"host all all 0.0.0.0/0 md5\"}", "a: host all all 0.0.0.0/0 md5\n"},
        {"{\"a\":\"\\u00fc\"}", "a: \xc3\xbc\n"},
        {"{\"a\":\"a\\tb\"}", "a: \"a\\tb\"\n"},
        {"{\"a\":\"\\u0001\\\"\\\\\"}", "a: \"\\x01\\\"\\\\\"\n"},
        {"{\"a\":\"x\\ny\"}", "a: \"x\\ny\"\n"}, /* PyYAML: single-quoted over two lines */
        {"{\"a\":1.0,\"b\":0.1,\"c\":1e20,\"d\":-2.5,\"e\":1e-7,\"f\":123456789.125}",
         "a: 1.0\nb: 0.1\nc: 1.0e+20\nd: -2.5\ne: 1.0e-07\nf: 123456789.125\n"},
        {"{\"a\":\"no\",\"b\":\"0123\",\"c\":\"12:30\"}", "a: 'no'\nb: '0123'\nc: '12:30'\n"},
        {"{\"a\":\"x\\u2028y\",\"b\":\"x\\u0085y\"}", "a: \"x\\Ly\"\nb: \"x\\Ny\"\n"},
        {"{\"a\":\"cp --no-clobber --preserve=all --verbose %p /a/very/long/path/of/the/archive/%f && echo done\"}",
         "a: cp --no-clobber --preserve=all --verbose %p /a/very/long/path/of/the/archive/%f && echo done\n"},
        {"{\"on\":1,\"1\":2,\"\":3}", "'': 3\n'1': 2\n'on': 1\n"},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        json_t *value = json_loads(cases[i].json, 0, NULL);
        struct buf b;
        assert_non_null(value);
        buf_init(&b, 65536);
        yaml_dump(value, &b);
        assert_string_equal(buf_cstr(&b), cases[i].yaml);
        buf_close(&b);
        json_decref(value);
    }
}

static uint32_t next_random(uint32_t *random)
{
    *random = *random * 1664525u + 1013904223u;
    return *random >> 8;
}

/* A text made of what YAML finds special. */
static json_t *random_text(uint32_t *random)
{
    static const char *const parts[] = {"a",
                                        "0",
                                        "1",
                                        ".",
                                        "-",
                                        ":",
                                        " ",
                                        "#",
                                        "'",
                                        "\"",
                                        "\\",
                                        "\n",
                                        "\t",
                                        "[",
                                        "]",
                                        "{",
                                        "}",
                                        ",",
                                        "&",
                                        "*",
                                        "!",
                                        "|",
                                        ">",
                                        "%",
                                        "@",
                                        "`",
                                        "?",
                                        "=",
                                        "~",
                                        "_",
                                        "e",
                                        "+",
                                        "\xc3\xbc",
                                        "\xc2\x85",
                                        "on",
                                        "no",
                                        "x",
                                        "\r",
                                        "<",
                                        "\x7f",
                                        "\xef\xbb\xbf",
                                        "\xe2\x80\xa8",
                                        "\xf0\x9f\x90\x98",
                                        "\x01",
                                        "\x1b",
                                        "\xc2\xa0",
                                        "\xe2\x80\xa9",
                                        "\xef\xbf\xbf",
                                        "null",
                                        "---",
                                        "...",
                                        "T"};
    char text[2048] = "";
    size_t n = next_random(random) % (next_random(random) % 50 == 0 ? 500 : 7);

    for (size_t i = 0; i < n; i++)
        strcat(text, parts[next_random(random) % (sizeof(parts) / sizeof(parts[0]))]);
    return json_string(text);
}

static json_t *random_value(uint32_t *random, unsigned depth)
{
    uint32_t kind = next_random(random) % (depth > 3 ? 5 : 8);
    json_t *value, *key;

    if (kind == 0)
        return json_integer((json_int_t)next_random(random) - 1000);
    if (kind == 1)
        return json_real((double)next_random(random) / 1000 - 5);
    if (kind == 2)
        return next_random(random) % 2 == 0 ? json_true() : json_null();
    if (kind < 5)
        return random_text(random);
    value = kind == 5 ? json_array() : json_object();
    for (uint32_t n = next_random(random) % 4; n > 0; n--) {
        if (kind == 5) {
            json_array_append_new(value, random_value(random, depth + 1));
        } else {
            key = random_text(random);
            json_object_set_new(value, json_string_value(key), random_value(random, depth + 1));
            json_decref(key);
        }
    }
    return value;
}

static void test_dump_reads_back(void **state)
{
    uint32_t random = 7;

    (void)state;
    for (int round = 0; round < 30000; round++) {
        json_t *value = random_value(&random, 0), *again = NULL;
        char errmsg[ERRMSG_LEN] = "", *text;
        struct buf b;
        buf_init(&b, 1 << 20);
        yaml_dump(value, &b);
        if (yaml_parse(buf_cstr(&b), b.len, &again, errmsg) != 0 || !json_equal(value, again)) {
            text = to_json(value);
            fail_msg("%s\n%s\n%s", text, buf_cstr(&b), errmsg);
        }
        buf_close(&b);
        json_decref(value);
        json_decref(again);
    }
}

static void test_long_keys_read_back(void **state)
{
    char key[2001], errmsg[ERRMSG_LEN];
    struct buf b;

    (void)state;
    memset(key, 'k', sizeof(key) - 1);
    key[sizeof(key) - 1] = 0;
    for (int form = 0; form < 4; form++) {
        json_t *inner = form == 0   ? json_integer(1)
                        : form == 1 ? json_pack("[i]", 1)
                        : form == 2 ? json_pack("{s:i}", "x", 1)
                                    : json_pack("{s:[i]}", key, 1);
        json_t *value = json_pack("{s:{s:o,s:i}}", "outer", key, inner, "z", 1), *again = NULL;
        buf_init(&b, 65536);
        yaml_dump(value, &b);
        assert_int_equal(yaml_parse(buf_cstr(&b), b.len, &again, errmsg), 0);
        assert_true(json_equal(value, again));
        buf_close(&b);
        json_decref(value);
        json_decref(again);
    }
}

static void test_dump_takes_other_bytes_for_latin_1(void **state)
{
    uint32_t random = 11;

    (void)state;
    for (int round = 0; round < 3000; round++) {
        char errmsg[ERRMSG_LEN] = "", bytes[16] = "", utf8[32] = "", *at = utf8;
        json_t *value = json_object(), *again = NULL;
        struct buf b;
        for (size_t i = 0; i < 6; i += 2) { /* ASCII after each high byte, so that none is part of a sequence */
            uint32_t high = 0x80 + next_random(&random) % 0x80, low = 1 + next_random(&random) % 0x7f;
            sprintf(bytes + i, "%c%c", high, low);
            at += sprintf(at, "%c%c%c", 0xc0 | high >> 6, 0x80 | (high & 0x3f), low);
        }
        json_object_set_new_nocheck(value, bytes, json_string_nocheck(bytes));
        buf_init(&b, 65536);
        yaml_dump(value, &b);
        assert_false(b.failed);
        assert_int_equal(yaml_parse(buf_cstr(&b), b.len, &again, errmsg), 0);
        assert_non_null(json_object_get(again, utf8));
        assert_string_equal(json_string_value(json_object_get(again, utf8)), utf8);
        buf_close(&b);
        json_decref(value);
        json_decref(again);
    }
}

/* Every prefix and many damaged copies of a real file: any outcome but a crash. */
static void test_garbage(void **state)
{
    static const char text[] =
        "scope: &s main\nname: *s\nb: &m {x: 1, 'y': \"\\u20ac\"}\nc:\n- <<: *m\n  z: 0x1f\n- "
        "!!str 12\n- |\n  text\n  more\n- >-\n  folded\nd: [a, {b: c}, 'it''s']\n? e\n: f\n";
    uint32_t random = 3;
    char errmsg[ERRMSG_LEN], copy[sizeof(text)];

    (void)state;
    for (size_t len = 0; len < sizeof(text); len++) {
        char *cut = malloc(len + 1);
        json_t *value = NULL;
        memcpy(cut, text, len);
        yaml_parse(cut, len, &value, errmsg);
        json_decref(value);
        free(cut);
    }
    for (int round = 0; round < 20000; round++) {
        json_t *value = NULL, *positions = NULL, *duplicates = NULL;
        memcpy(copy, text, sizeof(text));
        for (uint32_t n = next_random(&random) % 4 + 1; n > 0; n--)
            copy[next_random(&random) % (sizeof(text) - 1)] = (char)next_random(&random);
        if (yaml_parse_positions(copy, sizeof(text) - 1, &value, &positions, &duplicates, errmsg) ==
            0) {
            assert_non_null(value);
            json_decref(positions);
            json_decref(duplicates);
        } else {
            assert_non_null(strstr(errmsg, ": "));
        }
        json_decref(value);
    }
}

static void test_dump_respects_the_bound(void **state)
{
    json_t *value = json_pack("{s:[s,s]}", "key", "a long text", "another long text");
    struct buf b;

    (void)state;
    for (size_t max = 0; max < 40; max++) {
        buf_init(&b, max);
        yaml_dump(value, &b);
        assert_true(b.len <= max);
        assert_true(b.failed || strcmp(buf_cstr(&b), "key:\n- a long text\n- another long text\n") == 0);
        buf_close(&b);
    }
    json_decref(value);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_values),
        cmocka_unit_test(test_errors),
        cmocka_unit_test(test_bounds),
        cmocka_unit_test(test_hints),
        cmocka_unit_test(test_expanded_size),
        cmocka_unit_test(test_positions),
        cmocka_unit_test(test_dump),
        cmocka_unit_test(test_dump_reads_back),
        cmocka_unit_test(test_long_keys_read_back),
        cmocka_unit_test(test_dump_takes_other_bytes_for_latin_1),
        cmocka_unit_test(test_garbage),
        cmocka_unit_test(test_dump_respects_the_bound),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
