/* The functions of glibc that Debian's static libraries call and musl lacks. Only the Python of musl-python has them. */

#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

/* _FORTIFY_SOURCE calls these. They do the work without its checks. */

#define WITH_ARGUMENTS(last, call) \
    va_list arguments;             \
    va_start(arguments, last);     \
    int result = call;             \
    va_end(arguments);             \
    return result

void *__memcpy_chk(void *to, const void *from, size_t size, size_t room) { return memcpy(to, from, size); }
void *__memset_chk(void *to, int byte, size_t size, size_t room) { return memset(to, byte, size); }
char *__strcat_chk(char *to, const char *from, size_t room) { return strcat(to, from); }
long __fdelt_chk(long descriptor) { return descriptor / (8 * sizeof(long)); }
int __vfprintf_chk(FILE *file, int level, const char *format, va_list arguments) { return vfprintf(file, format, arguments); }

int __vsnprintf_chk(char *to, size_t size, int level, size_t room, const char *format, va_list arguments)
{
    return vsnprintf(to, size, format, arguments);
}

int __snprintf_chk(char *to, size_t size, int level, size_t room, const char *format, ...)
{
    WITH_ARGUMENTS(format, vsnprintf(to, size, format, arguments));
}

int __sprintf_chk(char *to, int level, size_t room, const char *format, ...)
{
    WITH_ARGUMENTS(format, vsprintf(to, format, arguments));
}

int __fprintf_chk(FILE *file, int level, const char *format, ...)
{
    WITH_ARGUMENTS(format, vfprintf(file, format, arguments));
}

/* All offsets of musl have 64 bits. */

#undef fcntl64
int fcntl64(int descriptor, int command, ...)
{
    WITH_ARGUMENTS(command, fcntl(descriptor, command, va_arg(arguments, long)));
}

/* Python uses neither OpenSSL's asynchronous jobs nor its output to syslog. */

int getcontext(void *context) { return -1; }
int setcontext(const void *context) { return -1; }
void makecontext(void) {}
void __syslog_chk(void) {}
