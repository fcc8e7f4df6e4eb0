//go:build acceptance

package kubernetes_test

import (
	"maps"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A stack that was rendered with one lease gives its tasks, with the next, what a new rendering would give them.
func TestEncodedLeasedValuesRotate(t *testing.T) {
	const secret = "---\n{apiVersion: v1, kind: Secret, metadata: {name: s}, data: {url: {{ %s | b64enc }}, random: {{ randAlphaNum 9 | b64enc }}}}\n"
	for template, rotates := range map[string]bool{
		`printf "db://%s:%s@db" .Values.u .Values.p`:              true,
		`printf "db://%s:%s@db" .Values.u (urlquery .Values.p)`:   true,
		`dict "password" .Values.p "user" .Values.u | toJson`:     true,
		`printf "%s password=%s" .Values.u (quote .Values.p)`:     true,
		`printf "%s %s" .Values.u (b64enc .Values.p)`:             true,
		`printf "%s %s" .Values.u (sha256sum .Values.p)`:          false,
		`printf "%s:%s" .Values.u .Values.p | b64enc | print "B"`: false,
	} {
		t.Run(template, func(t *testing.T) {
			load := func(user, password string, isLeased bool) (*manifest.Bundle, manifest.LeasedValues) {
				o := withSealed(t, `-- gitops.yaml --
stacks:
  - {name: shop, path: chart, format: helm, values: {u: "${username}", p: "${password}"}, secretStores: [{store: v, path: db}]}
`+showChart(`USER: {{ .Values.u | quote }}`, `QUERY: {{ .Values.p | urlquery }}`)+
					"        - {name: URL, valueFrom: {secretKeyRef: {name: s, key: url}}}\n"+strings.Replace(secret, "%s", template, 1), nil)
				set := manifest.VariableSet{
					VariableScope: manifest.VariableScope{Stack: "shop"}, From: manifest.StoreRead{Store: "v", Path: "db"}.Origin(),
					Leased: isLeased, Variables: []manifest.Variable{{Name: "password", Value: password}, {Name: "username", Value: user}},
				}
				o.Values.Sets = append(o.Values.Sets, set)
				values := manifest.LeasedValues{}
				values.Add(set)
				return load(t, o), values
			}
			first, _ := load("hunter2-user", "hunter2-plain", true)
			second, next := load("hunter2-next", `hunter2@/"a b`, true)
			plain, _ := load("hunter2-next", `hunter2@/"a b`, false)
			want, rendered := environment(t, plain), manifest.Hash(environment(t, first)) == manifest.Hash(environment(t, second))
			if hasMarkers := strings.Contains(string(first.Stacks[0].SecretValues[".values/shop/show"]), "[[leased."); hasMarkers != rotates ||
				rendered != rotates {
				t.Fatalf("markers: %t; the same rendering for another lease: %t", hasMarkers, rendered)
			}
			got := environment(t, second)
			for name, text := range got {
				filled, _ := next.Fill([]byte(text))
				got[name] = string(filled)
			}
			if !maps.Equal(got, want) {
				t.Errorf("the task gets\n%q, want\n%q", got, want)
			}
		})
	}
}
