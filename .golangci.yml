# A small set of checks with a meaning. The imports are also checked, more closely, by the architecture test in fixtures;
# depguard says the same while one is typing.
version: "2"

run:
  timeout: 80m
  build-tags: [acceptance]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

linters:
  default: none
  enable:
    - bodyclose
    - copyloopvar
    - depguard
    - durationcheck
    - errcheck
    - errorlint
    - gocritic
    - govet
    - ineffassign
    - misspell
    - nolintlint
    - revive
    - sloglint
    - staticcheck
    - unconvert
    - unused
    - wastedassign
  settings:
    depguard:
      rules:
        pure:
          files: ["**/sync/manifest/**", "**/reconcile/**", "!$test"]
          deny:
            - {pkg: context, desc: "pure packages take values and return values"}
            - {pkg: io, desc: "pure packages do no I/O"}
            - {pkg: log, desc: "pure packages return what there is to say"}
            - {pkg: math/rand, desc: "pure packages leave nothing to chance"}
            - {pkg: net$, desc: "pure packages do no I/O"}
            - {pkg: net/http, desc: "pure packages do no I/O"}
            - {pkg: os, desc: "pure packages do no I/O"}
            - {pkg: sync$, desc: "pure packages have no concurrency"}
            - {pkg: github.com/gitopsd/gitopsd/policy, desc: "the direction is sync/manifest <- reconcile <- policy <- cluster <- cmd"}
            - {pkg: github.com/gitopsd/gitopsd/cluster, desc: "the direction is sync/manifest <- reconcile <- policy <- cluster <- cmd"}
        manifest:
          files: ["**/sync/manifest/**", "!$test"]
          deny:
            - {pkg: github.com/gitopsd/gitopsd/reconcile, desc: "the manifest imports nothing of ours"}
        policy:
          files: ["**/policy/**", "!$test"]
          deny:
            - {pkg: github.com/gitopsd/gitopsd/cluster, desc: "the direction is sync/manifest <- reconcile <- policy <- cluster <- cmd"}
        edges:
          files: ["!**/cmd/**", "!**/sync/git/**", "!**/sync/compose/**", "!**/sync/internal/envfile/**", "!**/fixtures/**", "!$test"]
          deny:
            - {pkg: github.com/gitopsd/gitopsd/sync/git, desc: "an edge: only cmd imports it"}
            - {pkg: github.com/gitopsd/gitopsd/sync/compose, desc: "an edge: only cmd imports it"}
            - {pkg: github.com/compose-spec/compose-go, desc: "only sync/compose and sync/internal/envfile use it"}
            - {pkg: github.com/go-git/go-git, desc: "only sync/git uses it; its types stop there"}
        owners:
          files: ["!**/cluster/**", "!**/cmd/gitops-keeper/**", "!**/fixtures/**", "!$test"]
          deny:
            - {pkg: github.com/hashicorp/raft, desc: "only cluster/store uses it; its types stop there"}
            - {pkg: github.com/hashicorp/memberlist, desc: "only cluster/transport/gossip uses it; its types stop there"}
            - {pkg: github.com/containerd/containerd, desc: "only cluster/runtime/containerd uses it; its types stop there"}
        tests:
          files: ["!**/fixtures/**", "!$test"]
          deny:
            - {pkg: github.com/gitopsd/gitopsd/fixtures, desc: "fixtures are for tests"}
            - {pkg: pgregory.net/rapid, desc: "for tests"}
            - {pkg: github.com/google/go-cmp, desc: "for tests"}
    errcheck:
      # An error that is written to a terminal, a buffer or a hash has nowhere to go.
      exclude-functions:
        - (hash.Hash).Write
    gocritic:
      enabled-tags: [diagnostic]
      # Taste, or wrong about paths below /proc.
      disabled-checks: [commentedOutCode, filepathJoin, sloppyReassign, sprintfQuotedString]
    govet:
      enable: [nilness, unusedwrite, waitgroup]
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - {name: context-as-argument}
        - {name: error-return}
        - {name: errorf}
        - {name: increment-decrement}
        - {name: range}
        - {name: time-equal}
        - {name: unexported-return}
        - {name: unreachable-code}
    sloglint:
      no-mixed-args: true
      no-global: all
      static-msg: true
      key-naming-case: snake
    staticcheck:
      # ST1000: the architecture test asks for package docs. ST1003, ST1016: names are reviewed by people.
      checks: [all, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -QF*]
  exclusions:
    warn-unused: false
    presets: [std-error-handling]
    rules:
      - path: _test\.go
        linters: [errcheck, bodyclose, gocritic]
      # Stored secrets, state keys and users' SOPS files have X25519 recipients.
      - text: 'SA1019: filippo.io/age\.\w+X25519'
        linters: [staticcheck]

formatters:
  enable: [gofmt, goimports]
  settings:
    goimports:
      local-prefixes: [github.com/gitopsd/gitopsd]
