#include "agent/vip/vip_connections.h"
#include "pgquorum/base/scoped.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <sys/socket.h>

static const struct vip_address four = {.family = AF_INET, .prefix = 24, .bytes = {10, 0, 0, 9}};
static const struct vip_address six = {.family = AF_INET6, .prefix = 64, .bytes = {0x20, 1, [15] = 9}};

/* The clients' ports are first, first + 1 and so on. */
static void fill(struct vip_connections *c, const struct vip_address *address, unsigned first, unsigned count)
{
    vip_connections_reset(c, address);
    for (unsigned i = 0; i < count; i++)
        vip_connections_add(c, &(struct vip_connection){.client = {10, 0, 0, 1}, .client_port = (uint16_t)(first + i)});
    vip_connections_sort(c);
}

static void transmit(const struct vip_connections *from, enum vip_message type, struct vip_connections *to)
{
    buf_auto message = {.max = 1 << 20};

    vip_connections_encode(from, type, &message);
    assert_true(vip_connections_apply(to, message.bytes, message.len));
}

static void test_a_member_follows_the_holders_list(void **unused)
{
    struct vip_connections before = {0}, now = {0}, added = {0}, member = {0};

    (void)unused;
    fill(&before, &four, 1, 300);
    transmit(&before, VIP_MESSAGE_ALL, &member);
    fill(&now, &four, 101, 202);
    vip_connections_added(&before, &now, &added);
    assert_int_equal(vip_connections_count(&added), 2);
    transmit(&added, VIP_MESSAGE_ADDED, &member);
    assert_int_equal(vip_connections_count(&member), 302);
    transmit(&now, VIP_MESSAGE_ALL, &member);
    assert_int_equal(member.list.len, now.list.len);
    assert_memory_equal(member.list.bytes, now.list.bytes, now.list.len);

    fill(&now, &six, 1, 1);
    transmit(&now, VIP_MESSAGE_ADDED, &member);
    assert_true(vip_connections_are_at(&member, &six) && !vip_connections_are_at(&member, &four));
    assert_int_equal(vip_connections_count(&member), 1);

    fill(&now, &six, 2, VIP_CONNECTIONS_MAX + 5);
    transmit(&now, VIP_MESSAGE_ADDED, &member);
    assert_int_equal(vip_connections_count(&member), VIP_CONNECTIONS_MAX);
    buf_close(&before.list);
    buf_close(&now.list);
    buf_close(&added.list);
    buf_close(&member.list);
}

static void test_a_malformed_message_changes_nothing(void **unused)
{
    uint8_t message[2 + 16 + 20] = {VIP_MESSAGE_ALL, 4, 10, 0, 0, 9};
    struct vip_connections member = {0};

    (void)unused;
    fill(&member, &four, 1, 3);
    for (size_t len = 0; len < sizeof(message); len++)
        assert_true(len == 2 + 16 || !vip_connections_apply(&member, message, len));
    message[1] = 200;
    assert_false(vip_connections_apply(&member, message, sizeof(message)));
    message[1] = 4;
    message[0] = 64;
    assert_false(vip_connections_apply(&member, message, sizeof(message)));
    assert_int_equal(vip_connections_count(&member), 3);

    message[0] = VIP_MESSAGE_ALL;
    assert_true(vip_connections_apply(&member, message, sizeof(message)));
    assert_true(vip_connections_are_at(&member, &four));
    assert_int_equal(vip_connections_count(&member), 1);
    buf_close(&member.list);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_member_follows_the_holders_list),
        cmocka_unit_test(test_a_malformed_message_changes_nothing),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
