version: 2

project_name: tidal

before:
  hooks:
    - cmd/tidal/packaging/generate bin/share v{{ .Version }}

builds:
  - id: tidal
    main: ./cmd/tidal
    binary: tidal
    env:
      - CGO_ENABLED=0
    flags:
      - -trimpath
      - -pgo=cmd/tidal/packaging/default.pgo
    ldflags:
      - -s -w -X main.stamped=v{{ .Version }}
    goos: [linux, darwin, windows] # Windows has the client commands only
    goarch: [amd64, arm64]
    mod_timestamp: "{{ .CommitTimestamp }}"
    hooks:
      post:
        - cmd/tidal/packaging/image "{{ .Path }}" {{ .Os }} {{ .Arch }} {{ .Version }} {{ .CommitTimestamp }} dist

archives:
  - id: tidal
    formats: [tar.gz]
    format_overrides:
      - {goos: windows, formats: [zip]}
    name_template: "{{ .ProjectName }}_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    files:
      - LICENSE
      - README.md
      - CHANGELOG.md
      - CONTRIBUTING.md
      - docs
      - examples
      - {src: bin/share/man/*, dst: man}
      - {src: bin/share/completions/*, dst: completions}

nfpms:
  - id: tidal
    formats: [deb, rpm]
    file_name_template: "{{ .ProjectName }}_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    maintainer: The tidal authors <tidal@example.com> # dpkg needs an address: who publishes packages sets their own
    description: |-
      Replicated key-value store that keeps serving during restarts
      tidal keeps tables of rows on several nodes, and serves them over HTTPS.
      It refuses no request while it is restarted, upgraded or scaled.
      This package has the node, its systemd units and the operator's commands.
    license: Apache-2.0
    section: database
    mtime: "{{ .CommitDate }}"
    contents:
      - {src: bin/share/tidal.toml, dst: /etc/tidal/tidal.toml, type: config|noreplace}
      - {src: examples/systemd/*, dst: /usr/lib/systemd/system/}
      - {src: bin/share/man/*, dst: /usr/share/man/man1/}
      - {src: bin/share/completions/tidal.bash, dst: /usr/share/bash-completion/completions/tidal}
      - {src: bin/share/completions/tidal.fish, dst: /usr/share/fish/vendor_completions.d/tidal.fish}
      - {src: bin/share/completions/tidal.zsh, dst: /usr/share/zsh/vendor-completions/_tidal, packager: deb}
      - {src: bin/share/completions/tidal.zsh, dst: /usr/share/zsh/site-functions/_tidal, packager: rpm}
      - {src: cmd/tidal/packaging/copyright, dst: /usr/share/doc/tidal/copyright, packager: deb}
      - {src: bin/share/changelog.gz, dst: /usr/share/doc/tidal/changelog.gz, packager: deb}
      - {src: cmd/tidal/packaging/lintian-overrides, dst: /usr/share/lintian/overrides/tidal, packager: deb}
      - {src: LICENSE, dst: /usr/share/doc/tidal/LICENSE}
      - {src: ./*.md, dst: /usr/share/doc/tidal/}
      - {src: docs, dst: /usr/share/doc/tidal/docs, type: tree}
      - {src: examples, dst: /usr/share/doc/tidal/examples, type: tree}
    scripts:
      postinstall: cmd/tidal/packaging/postinstall
      preremove: cmd/tidal/packaging/preremove
      postremove: cmd/tidal/packaging/postremove
    overrides:
      deb:
        dependencies: [passwd, procps]
      rpm:
        dependencies: [/usr/sbin/useradd]

checksum:
  name_template: checksums.txt
  extra_files:
    - glob: dist/*.image.tar

snapshot:
  # The version of cmd/tidal/version.go. With the time, a later build is an upgrade for apt and dnf.
  version_template: "0.9.0-devel.{{ .Timestamp }}"

changelog:
  disable: true # CHANGELOG.md is written by hand

release:
  disable: true # archives are made; where they are published is not decided here
