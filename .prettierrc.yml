# The format of the Markdown files. ./dev format applies it, and ./dev lint checks it.
printWidth: 100
proseWrap: always
tabWidth: 2
embeddedLanguageFormatting: "off"
overrides:
  # Browsers show a line break inside a Chinese sentence as a space, so each paragraph is one line.
  - files: "*.zh-CN.md"
    options:
      proseWrap: never
  - files: "*.md.in"
    options:
      parser: markdown
