#include <stdarg.h>
#include <stdio.h>
#include <string.h>

/* Texts are copied and put together by snprintf all over the program. That costs nothing in production, and was a
 * sixth of the simulator's time: the linker leads it here, where formats with nothing but %s do without the parser. */

int __wrap_snprintf(char *to, size_t size, const char *fmt, ...) __attribute__((format(printf, 3, 4)));
int __wrap_vsnprintf(char *to, size_t size, const char *fmt, va_list args) __attribute__((format(printf, 3, 0)));
int __real_vsnprintf(char *to, size_t size, const char *fmt, va_list args) __attribute__((format(printf, 3, 0)));

/* -1: it has other conversions, too. */
static int put_texts(char *to, size_t size, const char *fmt, va_list args)
{
    size_t len = 0;

    while (*fmt != 0) {
        const char *text = fmt;
        size_t n;

        if (fmt[0] != '%') {
            fmt = strchrnul(fmt, '%');
            n = (size_t)(fmt - text);
        } else if (fmt[1] == 's') {
            fmt += 2;
            text = va_arg(args, const char *);
            n = strlen(text);
        } else {
            return -1;
        }
        if (len < size)
            memmove(to + len, text, n < size - len ? n : size - len);
        len += n;
    }
    to[len < size ? len : size - 1] = 0;
    return (int)len;
}

int __wrap_vsnprintf(char *to, size_t size, const char *fmt, va_list args)
{
    va_list again;
    int len = -1;

    va_copy(again, args);
    if (size > 0)
        len = put_texts(to, size, fmt, again);
    va_end(again);
    return len < 0 ? __real_vsnprintf(to, size, fmt, args) : len;
}

int __wrap_snprintf(char *to, size_t size, const char *fmt, ...)
{
    va_list args;
    int len;

    va_start(args, fmt);
    if (fmt[0] == '%' && fmt[1] == 's' && fmt[2] == 0 && size > 0) {
        const char *text = va_arg(args, const char *);
        size_t all = strlen(text), fits = all < size ? all : size - 1;

        memmove(to, text, fits);
        to[fits] = 0;
        len = (int)all;
    } else {
        len = __wrap_vsnprintf(to, size, fmt, args);
    }
    va_end(args);
    return len;
}
