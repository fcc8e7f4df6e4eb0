package ecs

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/fields"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the stored value for a secret that is in AWS.

// secretARN matches the name and the JSON key in an ARN of Secrets Manager, or the name of a parameter.
var secretARN = regexp.MustCompile(`^(?:arn:[^:]*:secretsmanager:[^:]*:[^:]*:secret:|arn:[^:]*:ssm:[^:]*:[^:]*:parameter)?/?([^:]+):?([^:]*)`)

// randomSuffix ends the name in a complete ARN.
var randomSuffix = regexp.MustCompile(`-[A-Za-z0-9]{6}$`)

func parseSecretARN(arn string) (secret, key string) {
	m := append(secretARN.FindStringSubmatch(arn), "", "", "")
	return m[1], cmp.Or(m[2], "value")
}

// findAmbiguousSecrets returns the variable names that the definitions fill from more than one secret.
func findAmbiguousSecrets(definitions []*fields.Node) map[string]bool {
	ambiguous := map[string]bool{}
	origins := map[string][2]string{}
	for _, definition := range definitions {
		for _, container := range definition.All("containerDefinitions") {
			for _, entry := range container.All("secrets") {
				name := entry.Get("name").Str()
				secret, key := parseSecretARN(entry.Get("valueFrom").Str())
				if other, isKnown := origins[name]; isKnown && other != [2]string{secret, key} {
					ambiguous[name] = true
				}
				origins[name] = [2]string{secret, key}
			}
		}
	}
	return ambiguous
}

// readSecret returns the stored variable of a name if that name stands for one secret, and otherwise the value that is
// stored under the secret's own name.
func (t *task) readSecret(name string, from *fields.Node) string {
	stored := t.stack.Resources
	secret, key := parseSecretARN(from.Str())
	isAmbiguous := t.ambiguousSecrets[name]
	if value, isSet := stored.Variable(name); isSet && !isAmbiguous {
		return value
	}
	// Only the suffix may tell two secrets apart, as in db-orders and db-events.
	if !stored.HasKeys(secret) && strings.Contains(from.Text, ":secretsmanager:") {
		if short := randomSuffix.ReplaceAllString(secret, ""); !isAmbiguous || stored.HasKeys(short) {
			secret = short
		}
	}
	if stored.HasKeys(secret) {
		keys := stored.StoredKeys(secret, from.Pos())
		if value, isSet := keys[key]; isSet || keys == nil { // a plan does not read the store
			return value
		}
	}
	const orStore = ", or list the path %[3]q under secretStores in gitops.yaml, and give it the key %[4]q"
	problem := "is in AWS, so the variable %s is not set; run `gitopsctl var set --stack %s %[1]s`" + orStore
	if isAmbiguous {
		if value, isAssumed := t.in.AssumeStored(secret, key, from.Pos()); isAssumed {
			return value
		}
		problem = "is in AWS, and the stack has another secret for the variable %s; " +
			"run `gitopsctl var set --stack %s --env-file %[5]s %[6]s`" + orStore
	} else if needs := t.in.Values.Needs; needs != nil {
		needs.Missing[name] = variables.Reference{Pos: from.Pos()}
	}
	from.Refuse("%s", fmt.Sprintf(problem, name, t.stack.Out.Name, secret, key,
		manifest.ShellWord(secret), manifest.ShellWord(key)))
	return ""
}
