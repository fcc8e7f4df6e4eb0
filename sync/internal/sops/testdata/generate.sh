#!/bin/sh
# Writes encrypted/ with sops (last run with 3.13.3), and decrypted/ with what sops makes of it.
# key.txt is a test key that protects nothing else.
set -eu
cd "$(dirname "$0")"
export SOPS_DISABLE_VERSION_CHECK=1 SOPS_AGE_KEY_FILE="$PWD/key.txt"
recipient=$(sed -n 's/^# public key: //p' key.txt)
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
mkdir -p encrypted decrypted

# encrypt NAME [CREATION RULE] encrypts standard input.
encrypt() {
	cat >"$work/$1"
	echo "creation_rules: [{age: $recipient, ${2:-}}]" >"$work/config"
	sops --config "$work/config" encrypt "$work/$1" >"encrypted/$1"
	sops decrypt "encrypted/$1" >"decrypted/$1"
}

encrypt app.env 'unencrypted_regex: ^TAG$' <<'END'
# database
POSTGRES_PASSWORD=canary-sops-env
QUOTED="canary two\nlines" # comment
export LITERAL='canary$1'
URL=postgres://app:${POSTGRES_PASSWORD}@db
EMPTY=
TAG=15
END

printf 'PASSWORD=canary-crlf\r\nTAG=1\r\n' | encrypt crlf.env 'unencrypted_regex: ^TAG$'
printf 'PASSWORD=canary-mac\nEMPTY=\nTAG_unencrypted=1\n' | encrypt mac-only.env 'mac_only_encrypted: true'

yaml='# first
password: canary-yaml # inline
nested:
  # inner
  port: 5432
  ratio: 1.50
  enabled: true
  since: 2024-01-02T03:04:05Z
  nothing: null
  empty: ""
  texts: ["no", "007", "1e3", "ü: #"]
  pem: |
    one
    two
list:
  # element
  - {name: a, tags: []}
  - [1, false]
---
second: document'
echo "$yaml" | encrypt app.yaml
echo "$yaml" | encrypt partial.yaml 'encrypted_regex: ^password$'
echo "$yaml" | encrypt mac-only.yaml 'encrypted_regex: ^password$, mac_only_encrypted: true'
printf 'TOKEN: canary-$flat\nDEBUG: true\n' | encrypt flat.yaml

json='{"password": "canary-json \"<ü>\"\n", "n": [1, 2.5, 1e21, 9007199254740993, true, null, "", "1"], "o": {"e": {}}}'
printf %s "$json" | encrypt app.json
printf %s "$json" | encrypt partial.json 'encrypted_regex: ^password$'

ini='top = level
; section
[db]
; key
password = canary-ini
odd = `a#b`
lines = """one
two"""
empty =
[other.part]
port = 1'
echo "$ini" | encrypt app.ini
echo "$ini" | encrypt partial.ini 'encrypted_regex: ^password$'

printf 'canary-binary\000\377\n' | encrypt app.bin
