package sealedvalues

import (
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// remembered returns what the latest rendering of a source's stack has kept, or nil. A preview has its own.
func (store *Store) remembered(source, stack string) ([]byte, error) {
	v := store.View()
	if _, number, isPreview := strings.Cut(source, "#"); isPreview {
		stack += "-pr-" + number
	}
	e, ok := v.Secrets.Get(manifest.RememberedName(stack))
	if owner := v.Stacks.Ref(stack); !ok || owner != nil && owner.Value.Source != source && !owner.Value.Removing {
		return nil, nil
	}
	return store.Open(e.Value)
}
