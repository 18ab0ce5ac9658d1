/* Preloaded by test_vip.py. While the file named by STUCK_KEEPER exists, a keeper of the virtual IP blocks in its next
 * inspection, as it would while another process holds the kernel's routing lock. */

#include <dlfcn.h>
#include <net/if.h>
#include <stdlib.h>
#include <unistd.h>

char *if_indextoname(unsigned ifindex, char ifname[IF_NAMESIZE])
{
    const char *flag = getenv("STUCK_KEEPER");
    char *(*real)(unsigned, char *);

    while (flag != NULL && access(flag, F_OK) == 0)
        usleep(10000);
    *(void **)&real = dlsym(RTLD_NEXT, "if_indextoname");
    return real(ifindex, ifname);
}
