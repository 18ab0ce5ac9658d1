#include "pgquorum/base/err.h"
#include "pgquorum/config/cluster_vip.h"
#include "pgquorum/config/config.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

/* Loads a configuration and expects `message` among its errors or warnings; "" expects neither. */
static struct vip_address load(const char *listen, const char *vip, int expected_rv, const char *message)
{
    char text[1024];
    char *const environment[] = {text, NULL};
    struct vip_address parsed = {0};
    struct config *config = NULL;
    struct config_report report;
    const char *lines;

    snprintf(text, sizeof(text),
             "PGQUORUM_CONFIGURATION={scope: main, name: a, restapi: {listen: '10.0.0.1:8008'}, vip: %s,"
             " raft: {self_addr: '10.0.0.1:7008', partner_addrs: ['10.0.0.2:7008'], password: secret},"
             " postgresql: {listen: '%s', connect_address: '10.0.0.1:5432', data_dir: /data,"
             " authentication: {superuser: {username: a}, replication: {username: b}}}}",
             vip, listen);
    assert_int_equal(config_load(NULL, environment, CONFIG_RUN, &config, &report), expected_rv);
    lines = buf_cstr(expected_rv != 0 ? &report.errors : &report.warnings);
    if (message[0] == 0 ? lines[0] != 0 : strstr(lines, message) == NULL)
        fail_msg("%s: expected '%s', got '%s'", vip, message, lines);
    if (config != NULL)
        parsed = config->vip.parsed;
    config_free(config);
    config_report_close(&report);
    return parsed;
}

static void test_accepted(void **state)
{
    struct vip_address vip = load("0.0.0.0:5432", "{address: 10.0.0.100/23, interface: bond0.12}", 0, "");
    char text[VIP_TEXT_LEN];

    (void)state;
    assert_string_equal(vip_address_text(&vip, text), "10.0.0.100");
    assert_string_equal(vip.interface, "bond0.12");
    assert_true(vip_address_matches(&vip, (const uint8_t[]){10, 0, 1, 7}, vip.prefix));
    assert_false(vip_address_matches(&vip, (const uint8_t[]){10, 0, 2, 7}, vip.prefix));
    vip = load("*:5432", "{address: 'FD00:0::100/64'}", 0, "");
    assert_int_equal(vip.family, AF_INET6);
    assert_string_equal(vip_address_text(&vip, text), "fd00::100");
    assert_int_equal(load("*:5432", "{address: ''}", 0, "").family, 0);
    assert_int_equal(load("*:5432", "{interface: eth0}", 0, "vip.address: is missing").family, 0);
}

static void test_refused(void **state)
{
    static const char *const cases[][2] = {
        {"{address: 10.0.0.100}", "with the prefix length"},
        {"{address: 10.0.0.100/}", "with the prefix length"},
        {"{address: 10.0.0.100/24x}", "with the prefix length"},
        {"{address: db.example.com/24}", "with the prefix length"},
        {"{address: 10.0.0.100/0}", "1 to 32"},
        {"{address: 10.0.0.100/33}", "1 to 32"},
        {"{address: 'fd00::1/129'}", "1 to 128"},
        {"{address: 10.0.0.0/24}", "address of a host"},
        {"{address: 10.0.0.255/24}", "address of a host"},
        {"{address: 127.0.0.9/8}", "address of a host"},
        {"{address: 224.0.0.9/24}", "address of a host"},
        {"{address: 'fe80::1/64'}", "unicast"},
        {"{address: 10.0.0.1/24}", "also in raft.self_addr"},
        {"{address: 10.0.0.2/24}", "also in raft.partner_addrs"},
        {"{address: 10.0.0.9/24, interface: 'eth0:1'}", "vip.interface"},
        {"{address: 10.0.0.9/24, interface: a23456789abcdefg}", "vip.interface"},
        {"{interface: 'eth0:1'}", "vip.interface"},
        {"10.0.0.9/24", "vip: "},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
        load("*:5432", cases[i][0], ERR_INVALID, cases[i][1]);
}

static void test_listen(void **state)
{
    (void)state;
    load("10.0.0.1:5432", "{address: 10.0.0.9/24}", 0, "will not accept connections");
    load("0.0.0.0:5432", "{address: 'fd00::9/64'}", 0, "will not accept connections");
    load("10.0.0.1,10.0.0.9:5432", "{address: 10.0.0.9/24}", ERR_INVALID, "also in postgresql.listen");
}

static void test_cluster_overrides_file(void **state)
{
    json_auto_t *section = json_loads("{\"sites\": {\"west\": \"10.1.0.9/24\", \"north\": \"none\"}}", 0, NULL);
    struct config config = {.vip.interface = (char[]){"eth1"}};
    char text[VIP_TEXT_LEN];
    struct vip_address vip;

    (void)state;
    assert_null(vip_address_parse("10.0.0.9/24", &config.vip.parsed));
    vip = cluster_vip_of_member(section, &config);
    assert_string_equal(vip_address_with_prefix(&vip, text), "10.0.0.9/24");
    json_object_set_new(section, "address", json_string("10.0.0.8/23"));
    vip = cluster_vip_of_member(section, &config);
    assert_string_equal(vip_address_with_prefix(&vip, text), "10.0.0.8/23");
    config.site = (char[]){"north"};
    assert_int_equal(cluster_vip_of_member(section, &config).family, 0);
    config.site = (char[]){"west"};
    vip = cluster_vip_of_member(section, &config);
    assert_string_equal(vip_address_with_prefix(&vip, text), "10.1.0.9/24");
    assert_string_equal(vip.interface, "eth1");
    config.witness = true;
    assert_int_equal(cluster_vip_of_member(section, &config).family, 0);
}

static void test_cluster_setting_refused(void **state)
{
    static const char *const sections[] = {"\"10.0.0.9/24\"", "{\"address\": \"10.0.0.9\"}", "{\"address\": false}",
                                           "{\"sites\": []}", "{\"sites\": {\"west\": \"127.0.0.1/8\"}}"};
    static const char *const keys[] = {"virtual_ip", "virtual_ip.address", "virtual_ip.address", "virtual_ip.sites",
                                       "virtual_ip.sites.west"};
    struct key_error error;

    (void)state;
    for (size_t i = 0; i < sizeof(sections) / sizeof(sections[0]); i++) {
        json_auto_t *section = json_loads(sections[i], JSON_DECODE_ANY, NULL);

        assert_int_equal(cluster_vip_check(section, &error), ERR_INVALID);
        assert_string_equal(error.key, keys[i]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_accepted),
        cmocka_unit_test(test_refused),
        cmocka_unit_test(test_listen),
        cmocka_unit_test(test_cluster_overrides_file),
        cmocka_unit_test(test_cluster_setting_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
