/* Threads, mutexes and condition variables on Windows. */
#include <process.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>

#include "platform/platform.h"
#include "platform/windows/win32.h"

struct start {
    void *(*run)(void *arg);
    void *arg;
};

static unsigned __stdcall thread_main(void *arg)
{
    struct start start = *(struct start *)arg;

    free(arg);
    (void)start.run(start.arg);
    return 0;
}

int pawli_thread_start(void *(*run)(void *arg), void *arg, struct pawli_thread *ret_thread)
{
    static const char in_this_module;
    struct start *start = malloc(sizeof *start);
    HMODULE module;

    if (start == NULL)
        return PAWL_ESYSTEM;
    *start = (struct start){ run, arg };
    /* Pin this DLL in memory. A thread can outlive the last client, and would crash if
     * FreeLibrary() unmapped its code. */
    (void)GetModuleHandleExA(GET_MODULE_HANDLE_EX_FLAG_PIN | GET_MODULE_HANDLE_EX_FLAG_FROM_ADDRESS,
                             &in_this_module, &module);
    ret_thread->handle = (void *)_beginthreadex(NULL, 0, thread_main, start, 0, NULL);
    if (ret_thread->handle != NULL)
        return 0;
    free(start);
    return PAWL_ESYSTEM;
}

void pawli_thread_join(struct pawli_thread thread)
{
    (void)WaitForSingleObject(thread.handle, INFINITE);
    pawli_thread_detach(thread);
}

void pawli_thread_detach(struct pawli_thread thread)
{
    (void)CloseHandle(thread.handle);
}

bool pawli_thread_is_current(struct pawli_thread thread)
{
    return GetThreadId(thread.handle) == GetCurrentThreadId();
}

void pawli_thread_set_name(const char *name)
{
    typedef HRESULT(WINAPI * describe_fn)(HANDLE thread, const wchar_t *name);
    describe_fn describe = (describe_fn)optional_function("SetThreadDescription");
    wchar_t wide[16];

    if (describe != NULL && MultiByteToWideChar(CP_UTF8, 0, name, -1, wide, ARRAYSIZE(wide)) > 0)
        (void)describe(GetCurrentThread(), wide);
}

void pawli_once(struct pawli_once *once, void (*run)(void))
{
    BOOL first;

    if (InitOnceBeginInitialize((INIT_ONCE *)once, 0, &first, NULL) && first) {
        run();
        (void)InitOnceComplete((INIT_ONCE *)once, 0, NULL);
    }
}

void pawli_mutex_lock(struct pawli_mutex *mutex)
{
    AcquireSRWLockExclusive((SRWLOCK *)mutex);
}

void pawli_mutex_unlock(struct pawli_mutex *mutex)
{
    ReleaseSRWLockExclusive((SRWLOCK *)mutex);
}

void pawli_mutex_destroy(struct pawli_mutex *mutex)
{
    (void)mutex;
}

void pawli_cond_init(struct pawli_cond *cond)
{
    InitializeConditionVariable((CONDITION_VARIABLE *)cond);
}

void pawli_cond_wait(struct pawli_cond *cond, struct pawli_mutex *mutex, int64_t until_ns)
{
    /* For PAWLI_NEVER the timeout is -1, which the cast turns into INFINITE. */
    DWORD timeout_ms = (DWORD)pawli_wait_slice_ms(until_ns);

    (void)SleepConditionVariableSRW((CONDITION_VARIABLE *)cond, (SRWLOCK *)mutex, timeout_ms, 0);
}

void pawli_cond_signal(struct pawli_cond *cond)
{
    WakeConditionVariable((CONDITION_VARIABLE *)cond);
}

void pawli_cond_broadcast(struct pawli_cond *cond)
{
    WakeAllConditionVariable((CONDITION_VARIABLE *)cond);
}

void pawli_cond_destroy(struct pawli_cond *cond)
{
    (void)cond;
}
