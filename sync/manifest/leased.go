package manifest

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file keeps leased credentials out of releases. A secret holds a marker in place of each leased value, so its
// Ref, and with it the spec and the release, stay the same when the lease is replaced. A node fills in the current
// values when it creates a container.

var markerPattern = regexp.MustCompile(`\[\[leased\.([0-9a-f]{16})\.[0-9a-f]{16}(\.\w+)?\]\]`)

// leaseEncoding is a function that a node applies to a leased value. A marker that needs it ends with its suffix.
type leaseEncoding struct {
	suffix string
	encode func(string) string
}

var leaseEncodings = []leaseEncoding{
	{"", func(value string) string { return value }},
	{".url", url.QueryEscape},
	{".base64", func(value string) string { return base64.StdEncoding.EncodeToString([]byte(value)) }},
	{".quoted", func(value string) string { return withoutQuotes(strconv.Quote(value)) }},
	{".json", func(value string) string {
		data, _ := json.Marshal(value) // a string
		return withoutQuotes(string(data))
	}},
}

func withoutQuotes(text string) string { return text[1 : len(text)-1] }

// OriginID returns the form of a [StoreRead.Origin] that markers contain.
func OriginID(origin string) string { return Hash(origin)[:16] }

// LeaseMarker returns the text that stands for a key of a leased path. It does not depend on the value.
func LeaseMarker(origin, key string) string {
	return "[[leased." + OriginID(origin) + "." + Hash(key)[:16] + "]]"
}

// LeasedOrigins returns the sorted [OriginID] of each path that has a marker in a secret.
func LeasedOrigins(secret []byte) (ids []string) {
	for _, match := range markerPattern.FindAllSubmatch(secret, -1) {
		ids = append(ids, string(match[1]))
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// LeasedValues maps markers to the values of a lease.
type LeasedValues map[string]string

// Add adds the keys of a set that was read from a store.
func (v LeasedValues) Add(set VariableSet) {
	for _, variable := range set.Variables {
		v[LeaseMarker(set.From, variable.Name)] = variable.Value
	}
}

// Fill returns a copy of a secret with values in place of its markers, and reports whether all were known.
func (v LeasedValues) Fill(secret []byte) (filled []byte, isComplete bool) {
	isComplete = true
	filled = mapSecretTexts(secret, func(text string) string {
		return markerPattern.ReplaceAllStringFunc(text, func(marker string) string {
			suffix := markerPattern.FindStringSubmatch(marker)[2]
			value, isKnown := v[strings.TrimSuffix(marker, suffix+"]]")+"]]"]
			i := slices.IndexFunc(leaseEncodings, func(e leaseEncoding) bool { return e.suffix == suffix })
			if !isKnown || i < 0 {
				isComplete = false
				return marker
			}
			return leaseEncodings[i].encode(value)
		})
	})
	return filled, isComplete
}

// MinConcealed is the length from which a value is recognized inside a longer text. A shorter one could be there by
// coincidence.
const MinConcealed = 8

// Conceal returns a copy of a secret with markers in place of the values and their encodings. It is for secrets that
// were not assembled from placeholders.
func (v LeasedValues) Conceal(secret []byte) []byte {
	markers := slices.SortedFunc(maps.Keys(v), func(a, b string) int {
		return cmp.Or(len(v[b])-len(v[a]), strings.Compare(a, b)) // one value may contain another
	})
	var pairs []string
	for _, marker := range markers {
		for i := 0; i < len(leaseEncodings) && len(v[marker]) >= MinConcealed; i++ { // the first of equal texts wins
			encoded := strings.TrimSuffix(marker, "]]") + leaseEncodings[i].suffix + "]]"
			pairs = append(pairs, encoded, encoded, leaseEncodings[i].encode(v[marker]), encoded)
		}
	}
	replacer := strings.NewReplacer(pairs...)
	return mapSecretTexts(secret, func(text string) string {
		if i := slices.IndexFunc(markers, func(m string) bool { return v[m] == text }); i >= 0 && text != "" {
			return markers[i]
		}
		return replacer.Replace(text)
	})
}

// DecodeSealedValues returns the content of a secret that maps placeholders to values, or nil for any other secret.
func DecodeSealedValues(secret []byte) (values SealedValues) {
	if !bytes.HasPrefix(secret, []byte(`{"`+placeholderStart)) || json.Unmarshal(secret, &values) != nil ||
		!bytes.Equal(Canonical(values), secret) {
		return nil
	}
	return values
}

// mapSecretTexts applies f to each value of a secret that holds [SealedValues], or else to its whole content.
func mapSecretTexts(secret []byte, f func(string) string) []byte {
	values := DecodeSealedValues(secret)
	if values == nil {
		return []byte(f(string(secret)))
	}
	for _, placeholder := range sortedKeys(values) {
		values[placeholder] = f(values[placeholder])
	}
	return Canonical(values)
}

// ClusterSecrets returns a function that reports whether the cluster itself reads a secret of the stack: for a route,
// a metric or a build. Such a secret cannot hold markers.
func (s *Stack) ClusterSecrets() func(name string) bool {
	readers := []any{s.AccessRules}
	for i := range s.Services {
		svc := &s.Services[i]
		readers = append(readers, svc.Routes, svc.Canary, svc.BlueGreen, svc.Autoscale)
		for k := range svc.Containers {
			readers = append(readers, svc.Containers[k].Builds)
		}
	}
	settings := Canonical(readers)
	return func(name string) bool { return bytes.Contains(settings, bytes.TrimSpace(Canonical(name))) }
}
