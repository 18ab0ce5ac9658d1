/* ALTER SYSTEM changes the files of one member, so the next switchover would undo it without a word. The module refuses
 * it, and names the command that changes all members. Removing a value stays possible. */
#ifndef PGQUORUM_ALTER_SYSTEM_H
#define PGQUORUM_ALTER_SYSTEM_H

#pragma GCC visibility push(hidden)
/* For each utility statement that has been parsed. It may not return. */
void alter_system_check(void *statement);
#pragma GCC visibility pop

#endif
