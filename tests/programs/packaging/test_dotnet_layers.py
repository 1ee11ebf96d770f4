"""Each lint rule for the .NET packages rejects a file that breaks it, and accepts a similar one."""

import pytest

from check_dotnet import ROOT, check_files

DECLARATIONS = {
    "Pawl/Interop/Result.cs": "internal readonly record struct Result(int Code);",
    "Pawl/Handles/LockHandle.cs": "internal sealed partial class LockHandle;",
    "Pawl/Transactions/EfListener.cs": "internal static class EfListener;",
    "Pawl/Transactions/ILockTransactions.cs": "internal interface ILockTransactions;",
}


def problems(path: str, code: str, namespace: str = "") -> list[str]:
    sources = {}
    for name, text in {**DECLARATIONS, path: code}.items():
        own = (name == path and namespace) or name.rpartition("/")[0].replace("/", ".")
        sources[ROOT + name] = f"namespace {own};\n{text}\n"
    return list(check_files(sources))


@pytest.mark.parametrize(
    "path, bad, good",
    [
        ("Pawl/Interop/A.cs", "LockHandle.Of(a);", 'Log("LockHandle"); // LockHandle'),
        ("Pawl/Interop/A.cs", "Handles.LockHandle a;", "LockRequest a;"),
        ("Pawl/Interop/A.cs", "[..LockHandle.All];", "a.LockHandle;"),
        ("Pawl/Interop/A.cs", 'a = $"{LockHandle.Count}";', 'a = $"LockHandle {count}";'),
        ("Pawl/Interop/A.cs", "LockProvider a;", "nameof(LockProvider);"),
        ("Pawl/Runtime/A.cs", "Result a;", "task.Result;"),
        ("Pawl/Handles/A.cs", "EfListener.Subscribe();", "ILockTransactions.Subscribe();"),
        ("Pawl/A.cs", "using static Pawl.Transactions.EfListener;", "LockHandle a;"),
        ("Pawl.AspNetCore/Requests/A.cs", "EfListener a;", "LockHandle a;"),
        ("Pawl/Reentry/A.cs", "BindingFlags.NonPublic", "BindingFlags.Public"),
        ("Pawl/Reentry/A.cs", "Unsafe.AsRef<Task>(a);", "a.UnsafeRegister(b);"),
    ],
)
def test_rule(path: str, bad: str, good: str) -> None:
    [problem] = problems(path, bad)
    assert problem.startswith(f"{ROOT}{path}:2: ")
    assert problems(path, good) == []


def test_runtime_folder_may_read_private_members() -> None:
    assert problems("Pawl/Runtime/A.cs", "BindingFlags.NonPublic") == []


def test_each_folder_has_a_layer_and_its_own_namespace() -> None:
    assert "not listed in LAYERS" in problems("Pawl/Other/A.cs", "")[0]
    assert "must be Pawl.Scopes" in problems("Pawl/Scopes/A.cs", "", namespace="Pawl")[0]
