/* Reads and writes client sockets for the reactor.
 *
 * Python's functions let other threads run during each call, which costs more than a small read or write itself. These
 * calls never wait, so receive() and send_reply() let no other thread run. ready_sockets() does, once in each
 * event-loop iteration.
 *
 * The caller holds the GIL, which also protects the buffer of receive().
 */

#include "kernel.h"
#include <errno.h>
#include <sys/socket.h>
#ifdef __linux__
#include <sys/epoll.h>
#endif

#ifndef MSG_NOSIGNAL /* Python ignores SIGPIPE anyway. */
#define MSG_NOSIGNAL 0
#endif
#define BUFFER_BYTES (16 * 1024)
#define EVENTS_MAX 256

/* Return whether an interrupted call is to be repeated: not if a signal handler has raised an exception. */
static int is_interrupted(Py_ssize_t result)
{
    return result < 0 && errno == EINTR && PyErr_CheckSignals() == 0;
}

static PyObject *failure(void)
{
    return PyErr_Occurred() ? NULL : PyErr_SetFromErrno(PyExc_OSError);
}

PyObject *receive(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    static char buffer[BUFFER_BYTES];
    if (nargs != 2)
        return misused("receive(fd: int, size: int)");
    int fd = (int)PyLong_AsLong(args[0]);
    Py_ssize_t size = PyLong_AsSsize_t(args[1]), received;
    if (PyErr_Occurred())
        return NULL;
    PyObject *data = NULL;
    char *to = buffer;
    if (size > BUFFER_BYTES) {
        data = PyBytes_FromStringAndSize(NULL, size);
        if (data == NULL)
            return NULL;
        to = PyBytes_AS_STRING(data);
    }
    do
        received = recv(fd, to, (size_t)size, MSG_DONTWAIT);
    while (is_interrupted(received));
    if (received < 0) {
        Py_XDECREF(data);
        return failure();
    }
    if (data == NULL)
        return PyBytes_FromStringAndSize(buffer, received);
    _PyBytes_Resize(&data, received);
    return data;
}

PyObject *send_reply(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    if (nargs != 2 || !PyList_CheckExact(args[1]) || PyList_GET_SIZE(args[1]) != 1
        || !PyBytes_Check(PyList_GET_ITEM(args[1], 0)))
        return misused("send_reply(fd: int, replies: list[bytes]), with one reply");
    int fd = (int)PyLong_AsLong(args[0]);
    if (fd == -1 && PyErr_Occurred())
        return NULL;
    PyObject *reply = Py_NewRef(PyList_GET_ITEM(args[1], 0));
    if (PyList_SetSlice(args[1], 0, 1, NULL) < 0) {
        Py_DECREF(reply);
        return NULL;
    }
    Py_ssize_t sent;
    do
        sent = send(fd, PyBytes_AS_STRING(reply), (size_t)PyBytes_GET_SIZE(reply), MSG_DONTWAIT | MSG_NOSIGNAL);
    while (is_interrupted(sent));
    PyObject *result = sent < 0 ? failure() : PyLong_FromSsize_t(sent);
    Py_DECREF(reply);
    return result;
}

#ifdef __linux__

PyObject *ready_sockets(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    struct epoll_event events[EVENTS_MAX];
    if (nargs != 3)
        return misused("ready_sockets(epoll: select.epoll, timeout_s: float, limit: int)");
    int fd = PyObject_AsFileDescriptor(args[0]);
    double timeout_s = PyFloat_AsDouble(args[1]);
    long limit = PyLong_AsLong(args[2]);
    if (PyErr_Occurred())
        return NULL;
    int count;
    Py_BEGIN_ALLOW_THREADS
    count = epoll_wait(fd, events, limit < EVENTS_MAX ? (int)limit : EVENTS_MAX, (int)(timeout_s * 1000 + 0.5));
    Py_END_ALLOW_THREADS
    if (count < 0 && (errno != EINTR || PyErr_CheckSignals() < 0))
        return failure();
    PyObject *ready = PyList_New(count > 0 ? count : 0);
    for (int index = 0; index < count && ready != NULL; index++) {
        PyObject *pair = PyTuple_New(2), *socket = PyLong_FromLong(events[index].data.fd);
        PyObject *mask = PyLong_FromUnsignedLong(events[index].events);
        if (pair == NULL || socket == NULL || mask == NULL) {
            Py_XDECREF(pair);
            Py_XDECREF(socket);
            Py_XDECREF(mask);
            Py_CLEAR(ready);
            break;
        }
        PyTuple_SET_ITEM(pair, 0, socket);
        PyTuple_SET_ITEM(pair, 1, mask);
        PyList_SET_ITEM(ready, index, pair);
    }
    return ready;
}

#else

PyObject *ready_sockets(PyObject *module, PyObject *const *args, Py_ssize_t nargs)
{
    PyErr_SetString(PyExc_OSError, "this platform has no epoll");
    return NULL;
}

#endif
