package sealedvalues

import (
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// EncryptedFiles holds the SOPS files of each stack by source, so that a commit that decrypts one is noticed.
const EncryptedFiles state.Records[map[string][]string] = "encrypted-files"

func init() { state.Declare(EncryptedFiles) }
