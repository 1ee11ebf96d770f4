# The documentation site. Build it with ./dev docs.
site_name: pawl
site_description: A distributed lock for .NET, Python and C
docs_dir: tools/docs/static # the hooks add the pages
hooks: [tools/docs/hooks.py]
use_directory_urls: false
strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

# Paths start at the top of the repository. A title is "English | Chinese". Without one, a page is
# listed under its first heading. Do not list translations.
nav:
  - Start | 入门:
      - Overview | 简介: README.md
      - docs/bindings/dotnet.md
      - docs/bindings/python.md
      - docs/bindings/c.md
      - docs/cron.md
      - docs/install.md
  - Tasks | 场景:
      - docs/jobs.md
      - docs/modes.md
      - docs/fencing.md
      - docs/migration.md
      - The order service | 订单服务示例: docs/orders.md
  - Stores | 存储:
      - docs/backends/README.md
      - docs/backends/redis.md
      - docs/backends/postgresql.md
      - docs/backends/others.md
  - Operations | 运维:
      - docs/production.md
      - docs/troubleshooting.md
      - docs/monitoring.md
      - docs/upgrading.md
      - Security | 安全: SECURITY.md
  - Reference | 参考:
      - docs/guarantees.md
      - docs/faults.md
      - docs/urls.md
      - docs/bindings/dotnet-reference.md
      - .NET API: [api/dotnet/*]
      - Python reference | Python 参考: docs/bindings/python-reference.md
      - api/python.md
      - api/c.md
      - Command line | 命令行: [docs/man/*]
      - Benchmarks | 性能测试: docs/benchmarks.md
      - Changelog | 更新日志: CHANGELOG.md
  - Internals | 内部实现:
      - Architecture | 架构: docs/architecture.md
      - Design decisions | 设计决策: docs/decisions.md
      - The Redis protocol | Redis 协议: docs/protocol.md
      - The ordered recipe | 有序队列算法: docs/ordered-recipe.md
      - Contributing | 参与开发: CONTRIBUTING.md
      - Test tools | 测试工具: tests/README.md
not_in_nav: |
  /bench/
  /bindings/
  /examples/

theme:
  name: material
  language: !ENV [PAWL_DOCS_LANGUAGE, en]
  font: false # web fonts come from another host
  icon:
    logo: material/lock
  features:
    - content.code.copy
    - navigation.footer
    - navigation.tabs
extra_css: [site.css]
extra:
  alternate: # the hooks complete these links
    - { name: English, lang: en, link: "#same-page-in/" }
    - { name: 中文, lang: zh, link: "#same-page-in/zh/" }

markdown_extensions:
  - pymdownx.escapeall
  - pymdownx.highlight
  - pymdownx.superfences
  - sane_lists
  - toc:
      permalink: true
      toc_depth: 4
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }

plugins:
  - search:
      lang: en
      # jieba puts U+200B between Chinese words. Words of one character are not indexed, or Material
      # would shorten a query to its first character.
      separator: '[\s\u200b\-,:;!=\[\]()"/、。，：；？！（）]+|\.(?!\d)|(?<![\u4e00-\u9fff])[\u4e00-\u9fff](?![\u4e00-\u9fff])'
      jieba_dict_user: tools/docs/terms.zh-CN.txt
  - mkdocstrings:
      handlers:
        python:
          paths: [bindings/python]
          options:
            allow_inspection: false
            filters: ["!^_", "^__call__$"]
            inherited_members: true
            members_order: [__all__, source]
            merge_init_into_class: true
            docstring_section_style: list
            separate_signature: true
            show_if_no_docstring: true
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            signature_crossrefs: true
