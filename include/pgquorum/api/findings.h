/* The answer to GET /findings. A finding has the same form in a member's status and in a notification. */
#ifndef PGQUORUM_API_FINDINGS_H
#define PGQUORUM_API_FINDINGS_H

#include "pgquorum/base/json_document.h"

/* clang-format off */
#define API_FINDING(X) \
    X(LINE, code, "One of the [codes of findings](findings.md).") \
    X(LINE, level, "`note`, `risk` or `wrong`.") \
    X(NULLABLE, member, "Null if it is about the cluster.") \
    X(LINE, what, "What was found.") \
    X(LINE, advice, "What to do.") \
    X(LINE, runbook, "The page of the manual for it.") \
    X(TEXT, subject, "Tells apart those with the same code and member.") \
    X(U64, alarm_after, "The seconds until its alarm, if it cannot wait as long as other risks.") \
    X(FLAG, planned, "It is a passing effect of planned work.") \
    X(TEXT, quote, "A client's text, which needs a login.")
JSON_DOCUMENT(api_finding, API_FINDING)

#define API_PASSED(X) \
    X(NULLABLE, member, "Null if it is about the cluster.") \
    X(LINE, what, "What was checked.")
JSON_DOCUMENT(api_passed, API_PASSED)

#define API_BANNER(X) \
    X(LINE, level, "How serious it is.") \
    X(LINE, title, "A few words.") \
    X(TEXT, outage, "The kind of outage, if there is one.") \
    X(LINE, text, "One sentence.")
JSON_DOCUMENT(api_banner, API_BANNER)

#define API_FINDINGS(X) \
    X(LINE, verdict, "`ok`, `risk` or `wrong`.") \
    X(LINE, summary, "The worst finding, or that nothing is wrong.") \
    X##_STRUCT(api_banner, banner, "The dashboard's headline.") \
    X(LINE, node, "The member that answers.") \
    X##_LIST(api_finding, findings, "The findings, worst first.") \
    X##_LIST(api_passed, passed, "The checks that have found nothing.")
JSON_DOCUMENT(api_findings, API_FINDINGS)
/* clang-format on */

#endif
