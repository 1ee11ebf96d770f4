"""Directory.Build.targets applies the SDK's recommended analyzers to new C# files only."""

import re
import shutil
from pathlib import Path

import pytest

import dotnet_sdk
import setup_step
from cases import SOURCE

PROJECT = """<Project Sdk="Microsoft.NET.Sdk">
  <PropertyGroup><TargetFramework>net11.0</TargetFramework></PropertyGroup>
</Project>"""


@pytest.mark.slow
def test_only_the_new_file_fails_a_strict_build(tmp_path: Path) -> None:
    root = tmp_path / "我的 项目"
    (root / "tools").mkdir(parents=True)
    shutil.copy(Path(SOURCE, "Directory.Build.targets"), root)
    (root / "tools/lint-exempt.txt").write_text("# A comment.\nOld.cs\n")
    (root / "app.csproj").write_text(PROJECT)
    for name in ("Old", "New"):
        code = f"static class {name} {{ public static string Format(int n) => n.ToString(); }}"
        (root / f"{name}.cs").write_text(code)

    with setup_step.running("building app.csproj"), pytest.raises(AssertionError) as failure:
        strict = "-p:TreatWarningsAsErrors=true;EnableNETAnalyzers=true"
        dotnet_sdk.msbuild("build", root, strict, artifacts=root / "artifacts")
    findings = re.findall(r"(\w+\.cs)\(.*?\): (\w+ CA\d+)", str(failure.value))
    assert set(findings) == {("New.cs", "error CA1305")}
