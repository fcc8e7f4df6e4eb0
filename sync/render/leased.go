package render

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A chart can encode a leased value, and a node must encode the next one in the same way. The real value may not show
// how, so the stack is rendered again with a disguise that every encoding changes.

// disguiseEndings are tried in order. The second is for charts that put a value between quotes without escaping it.
var disguiseEndings = []string{`/@<"\z`, `/@<z`}

// withMarkers replaces the stack of r, in which leased values are filled in, by an equivalent one with markers. If there
// is none, as when a chart hashes such a value, the values remain part of the release.
func (l *Loader) withMarkers(ctx context.Context, p Plan, r *Rendering, leased manifest.LeasedValues) error {
	memory := manifest.RememberedName(r.Stack.Name)
	own, values := *l, *l.opts.Values
	values.Remembered = func(string) ([]byte, error) { return r.Stack.SecretValues[memory], nil } // the same random values
	own.opts.Values = &values
	for _, own.disguise = range disguiseEndings {
		other, _, err := own.read(ctx, p, l.tree.Fork())
		if err != nil {
			return err
		}
		if other.Stack != nil && maps.EqualFunc(contentOf(r.Stack, nil), contentOf(other.Stack, leased), bytes.Equal) {
			if data, ok := r.Stack.SecretValues[memory]; ok {
				other.Stack.SecretValues[memory] = data
			}
			r.Stack, r.Blobs = other.Stack, other.Blobs
			return nil
		}
	}
	return nil
}

// contentOf returns what the tasks of a stack get: its other secrets by name, and under "" its specs with their values.
func contentOf(s *manifest.Stack, leased manifest.LeasedValues) map[string][]byte {
	out, values := map[string][]byte{}, manifest.SealedValues{}
	for _, name := range slices.Sorted(maps.Keys(s.SecretValues)) {
		data, _ := leased.Fill(s.SecretValues[name])
		if own := manifest.DecodeSealedValues(data); own != nil {
			maps.Copy(values, own)
		} else if name != manifest.RememberedName(s.Name) {
			out[name] = data
		}
	}
	for placeholder, value := range values { // as they would be written inside the JSON text
		quoted := bytes.TrimSpace(manifest.Canonical(value))
		values[placeholder] = string(quoted[1 : len(quoted)-1])
	}
	plain := *s
	plain.Services = slices.Clone(s.Services)
	for i := range plain.Services {
		plain.Services[i].Definition = "" // a hash, in which no value can be revealed
	}
	out[""] = []byte(values.Reveal(string(manifest.Canonical(&plain))))
	return out
}
