#include "sim_command.h"
#include "sim_plan.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* Plans as text. */

enum { LINE = 256, WORDS = 16 };

static void print_ms(uint64_t ms, FILE *out)
{
    fprintf(out, "%" PRIu64 ".%03u", ms / 1000, (unsigned)(ms % 1000));
}

void sim_item_print(const struct sim_item *item, FILE *out)
{
    unsigned needs = sim_fault_needs(item->fault);

    fprintf(out, "at ");
    print_ms(item->at_ms, out);
    if (item->moment != SIM_AT_ONCE) {
        fprintf(out, " when %s+", sim_moment_name(item->moment));
        print_ms(item->delay_ms, out);
    }
    fprintf(out, " %s", sim_fault_name(item->fault));
    if ((needs & FAULT_TARGET) != 0)
        fprintf(out, " %s", sim_target_name(item->target));
    if ((needs & FAULT_SECOND) != 0)
        fprintf(out, " %s", sim_target_name(item->second));
    if (item->fault == SIM_FAULT_POSTGRES)
        fprintf(out, " %s", sim_pg_fault_name((enum sim_pg_fault)item->number));
    else if (item->fault == SIM_FAULT_COMMAND)
        fprintf(out, " %s", sim_command_name((unsigned)item->number));
    else if ((needs & FAULT_NUMBER) != 0)
        fprintf(out, " %" PRIu64, item->number);
    if ((needs & FAULT_LASTS) != 0) {
        fprintf(out, " for ");
        print_ms(item->ms, out);
    }
    fputc('\n', out);
}

void sim_plan_print(const struct sim_plan *plan, FILE *out)
{
    sim_setup_print(&plan->setup, out);
    for (size_t i = 0; i < plan->items_nr; i++)
        sim_item_print(&plan->items[i], out);
    if (plan->expect[0] != 0)
        fprintf(out, "expect-fail %s\n", plan->expect);
    else
        fprintf(out, "expect-pass\n");
}

/* ---- reading ---- */

static bool read_ms(const char *text, uint64_t *ret)
{
    char *end;
    double seconds = text == NULL ? -1 : strtod(text, &end);

    if (text == NULL || *end != 0 || end == text || seconds < 0 || seconds > 1e9)
        return false;
    *ret = (uint64_t)(seconds * 1000 + 0.5);
    return true;
}

static bool read_target(const char *text, unsigned *ret)
{
    for (unsigned i = 0; text != NULL && i < SIM_TARGETS; i++) {
        if (strcmp(text, sim_target_name(i)) == 0) {
            *ret = i;
            return true;
        }
    }
    return false;
}

static bool read_moment(char *text, struct sim_item *item)
{
    char *plus = text == NULL ? NULL : strchr(text, '+');

    if (plus == NULL || !read_ms(plus + 1, &item->delay_ms))
        return false;
    *plus = 0;
    for (unsigned i = 0; i < SIM_MOMENT_NR; i++) {
        if (strcmp(text, sim_moment_name((enum sim_moment)i)) == 0) {
            item->moment = (enum sim_moment)i;
            return true;
        }
    }
    return false;
}

static bool read_fault(const char *text, enum sim_fault *ret)
{
    for (unsigned i = 0; text != NULL && i < SIM_FAULT_NR; i++) {
        if (strcmp(text, sim_fault_name((enum sim_fault)i)) == 0) {
            *ret = (enum sim_fault)i;
            return true;
        }
    }
    return false;
}

static bool read_pg_fault(const char *text, uint64_t *ret)
{
    for (unsigned i = 0; text != NULL && i < SIM_PG_FAULTS; i++) {
        if (strcmp(text, sim_pg_fault_name((enum sim_pg_fault)i)) == 0) {
            *ret = i;
            return true;
        }
    }
    return false;
}

static bool read_command(const char *text, uint64_t *ret)
{
    for (*ret = 0; text != NULL && *ret < sim_commands_nr(); ++*ret) {
        if (strcmp(text, sim_command_name((unsigned)*ret)) == 0)
            return true;
    }
    return false;
}

/* "at TIME [when MOMENT+DELAY] FAULT [TARGET] [TARGET] [NUMBER] [for LENGTH]", cut into words. */
static bool read_item(char **words, struct sim_item *item)
{
    unsigned needs;
    char *end;

    *item = (struct sim_item){0};
    if (!read_ms(words[1], &item->at_ms))
        return false;
    words += 2;
    if (words[0] != NULL && strcmp(words[0], "when") == 0) {
        if (!read_moment(words[1], item))
            return false;
        words += 2;
    }
    if (!read_fault(*words++, &item->fault))
        return false;
    needs = sim_fault_needs(item->fault);
    if ((needs & FAULT_TARGET) != 0 && !read_target(*words++, &item->target))
        return false;
    if ((needs & FAULT_SECOND) != 0 && !read_target(*words++, &item->second))
        return false;
    if (item->fault == SIM_FAULT_POSTGRES) {
        if (!read_pg_fault(*words++, &item->number))
            return false;
    } else if (item->fault == SIM_FAULT_COMMAND) {
        if (!read_command(*words++, &item->number))
            return false;
    } else if ((needs & FAULT_NUMBER) != 0) {
        if (*words == NULL)
            return false;
        item->number = strtoull(*words, &end, 10);
        if (*end != 0 || end == *words++)
            return false;
    }
    if ((needs & FAULT_LASTS) != 0) {
        if (words[0] == NULL || strcmp(words[0], "for") != 0 || !read_ms(words[1], &item->ms))
            return false;
        words += 2;
    }
    return *words == NULL;
}

static bool read_line(struct sim_plan *plan, char *line)
{
    char *words[WORDS + 1] = {0}, *save = NULL, *word;
    struct sim_item item;
    unsigned n = 0;

    for (word = strtok_r(line, " \t\r\n", &save); word != NULL; word = strtok_r(NULL, " \t\r\n", &save)) {
        if (word[0] == '#')
            break;
        if (n == WORDS)
            return false;
        words[n++] = word;
    }
    if (n == 0)
        return true;
    if (strcmp(words[0], "set") == 0)
        return n == 3 && sim_setup_read(&plan->setup, words[1], words[2]);
    if (strcmp(words[0], "expect-pass") == 0)
        return n == 1;
    if (strcmp(words[0], "expect-fail") == 0) {
        if (n != 2)
            return false;
        snprintf(plan->expect, sizeof(plan->expect), "%s", words[1]);
        return true;
    }
    if (strcmp(words[0], "at") != 0 || !read_item(words, &item))
        return false;
    sim_plan_add(plan, &item);
    return true;
}

bool sim_plan_read(struct sim_plan *plan, FILE *in, char *words, size_t len)
{
    char line[LINE], copy[LINE];

    *plan = (struct sim_plan){0};
    sim_setup_default(&plan->setup);
    for (unsigned number = 1; fgets(line, sizeof(line), in) != NULL; number++) {
        memcpy(copy, line, sizeof(copy));
        if (read_line(plan, line))
            continue;
        copy[strcspn(copy, "\n")] = 0;
        snprintf(words, len, "line %u is no line of a scenario: %s", number, copy);
        sim_plan_close(plan);
        return false;
    }
    if (sim_setup_flaw(&plan->setup) == NULL)
        return true;
    snprintf(words, len, "%s", sim_setup_flaw(&plan->setup));
    sim_plan_close(plan);
    return false;
}
