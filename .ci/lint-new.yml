# Checks that apply only to code written after the release c55b021.
version: "2"

run:
  timeout: 80m
  build-tags: [acceptance]
  relative-path-mode: wd

issues:
  new-from-rev: c55b021
  max-issues-per-linter: 0
  max-same-issues: 0

linters:
  default: none
  enable: [revive]
  settings:
    revive:
      rules:
        - {name: exported, arguments: [disable-stuttering-check]}
        - {name: receiver-naming}
