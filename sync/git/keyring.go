package git

import (
	"bytes"
	"slices"

	"github.com/ProtonMail/go-crypto/openpgp"
	"github.com/ProtonMail/go-crypto/openpgp/packet"
)

// mergeKeys combines several exports of one key, as gpg does on import: every revocation counts, and the newest
// self-signature sets the expiry. The library would use only the first export.
func mergeKeys(ring openpgp.EntityList) (merged openpgp.EntityList) {
	byFingerprint := map[string]*openpgp.Entity{}
	for _, e := range ring {
		if first, ok := byFingerprint[string(e.PrimaryKey.Fingerprint)]; ok {
			mergeKey(first, e)
			continue
		}
		byFingerprint[string(e.PrimaryKey.Fingerprint)] = e
		merged = append(merged, e)
	}
	return merged
}

func mergeKey(into, from *openpgp.Entity) {
	into.Revocations = append(into.Revocations, from.Revocations...)
	into.SelfSignature = newerSignature(into.SelfSignature, from.SelfSignature)
	for name, id := range from.Identities {
		if have, ok := into.Identities[name]; ok {
			id.Revocations = append(id.Revocations, have.Revocations...)
			id.SelfSignature = newerSignature(have.SelfSignature, id.SelfSignature)
		}
		into.Identities[name] = id
	}
	for _, sub := range from.Subkeys {
		i := slices.IndexFunc(into.Subkeys, func(have openpgp.Subkey) bool {
			return bytes.Equal(have.PublicKey.Fingerprint, sub.PublicKey.Fingerprint)
		})
		if i < 0 {
			into.Subkeys = append(into.Subkeys, sub)
			continue
		}
		have := &into.Subkeys[i]
		have.Revocations = append(have.Revocations, sub.Revocations...)
		have.Sig = newerSignature(have.Sig, sub.Sig)
	}
}

func newerSignature(a, b *packet.Signature) *packet.Signature {
	if a == nil || (b != nil && b.CreationTime.After(a.CreationTime)) {
		return b
	}
	return a
}
