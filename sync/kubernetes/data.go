package kubernetes

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/sops"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reads ConfigMaps and Secrets. One that the stack does not define comes from the variables that are stored
// for an env file of its name, or else from the chart of another stack.

// dataObject is a ConfigMap or a Secret. Its values may contain placeholders.
type dataObject struct {
	reference
	values map[string]string
	pos    manifest.Pos
}

func (c *converter) readData(o *object) {
	c.data[o.ref(o.kind, o.name)] = &dataObject{o.ref(o.kind, o.name), c.dataValues(o), o.top().pos()}
	if o.kind == "ConfigMap" {
		c.binaryKeys[o.ref(o.kind, o.name)] = o.top().get("binaryData").keys()
	}
}

var dataKey = regexp.MustCompile(`^[-._a-zA-Z0-9]+$`)

func (l *loader) dataValues(o *object) map[string]string {
	encoded, plain := o.top().get("binaryData"), o.top().get("data")
	if o.kind == "Secret" {
		encoded, plain = o.top().get("data"), o.top().get("stringData")
	}
	values := encoded.stringMap()
	for name, text := range values {
		if sops.HasCiphertext([]byte(text)) { // it is not decrypted in this rendering
			continue
		}
		data, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(text), ""))
		if err != nil {
			encoded.key(name).refuse("is not valid base64; encode it, or use %s", plain.path())
		}
		values[name] = l.restoreTokens(string(data))
	}
	maps.Copy(values, plain.stringMap())
	for name := range values {
		if !dataKey.MatchString(name) || name == "." || name == ".." {
			o.top().refuse("has the key %.80q; use letters, digits, -, _ and .", name)
		}
	}
	return values
}

// findData returns the object that a field names, or an empty one. It reports a missing object, or a missing key if one
// is given, unless ref is optional.
func (c *converter) findData(kind string, ref, name node, key string) *dataObject {
	id, isOptional := ref.obj.ref(kind, name.str()), ref.get("optional").isTrue()
	d := c.data[id]
	if d == nil {
		d = &dataObject{id, c.in.StoredEnvFile(id.name), ref.pos()}
	}
	if d.values == nil && kind == "Secret" {
		if d.values = c.in.GeneratedSecret(id.namespace+"/"+id.name, ref.pos()); d.values != nil {
			c.data[id] = d
		}
	}
	_, hasKey := d.values[key]
	switch {
	case isOptional, hasKey, key == "" && d.values != nil:
	case c.data[id] != nil:
		name.add(manifest.Error, RuleMissing, "names the %s %s, which has no key %s", kind, id.name, key)
	default:
		value := c.reportUnstored(name, fmt.Sprintf("names the %s %s, which the stack does not define", kind, id.name), id.name, key)
		if key != "" {
			d.values = map[string]string{key: value}
		}
	}
	return d
}

// reportUnstored reports a key that is missing from the stored variables of an env file. A check without a daemon may
// assume that it is stored; it returns a placeholder then.
func (l *loader) reportUnstored(at node, problem, file, key string) string {
	if value, ok := l.in.AssumeStored(file, cmp.Or(key, "KEY"), at.pos()); ok {
		return value
	}
	at.add(manifest.Error, RuleMissing, "%s; store it with `gitopsctl var set --stack %s --env-file %s %s`",
		problem, l.name, manifest.ShellWord(file), manifest.ShellWord(cmp.Or(key, "KEY")))
	return ""
}

// variableOf returns the text that stands for a value in a variable. That of a Secret is a placeholder.
func (c *converter) variableOf(d *dataObject, key string, from node) string {
	value := d.values[key]
	if d.kind == "Secret" || sops.HasCiphertext([]byte(value)) {
		return c.in.Values.Seal(d.kind+":"+d.namespace+"/"+d.name, key, value, from.pos())
	}
	return value
}

// declareSecret adds one value to the stack's secrets, and returns its name.
func (c *converter) declareSecret(d *dataObject, key string) string {
	secret := manifest.Secret{Key: manifest.SealedPrefix + d.namespace + "/" + d.kind + "/" + d.name + "/" + key}
	secret.Name = manifest.SealedPrefix + c.name + "/" + strings.TrimPrefix(secret.Key, manifest.SealedPrefix)
	if slices.Contains(c.out.Secrets, secret) {
		return secret.Name
	}
	c.out.Secrets, c.out.Origins["secrets."+secret.Key] = append(c.out.Secrets, secret), d.pos
	if len(d.values[key]) > manifest.MaxSecret {
		c.report.Errorf("limit", d.pos, "key %s of %s %s has more than the limit of %s; split it or use a volume",
			key, d.kind, d.name, manifest.Bytes(manifest.MaxSecret))
	} else if value := []byte(d.values[key]); !sops.HasCiphertext(value) {
		c.out.SecretValues[secret.Name] = append([]byte{}, value...)
	}
	return secret.Name
}

// readSealedSecret takes the keys of a SealedSecret from stored variables, because only its controller can decrypt it.
func (c *converter) readSealedSecret(o *object) {
	encrypted := o.top().get("spec.encryptedData")
	o.top().get("spec.template") // so that each of its fields is looked up
	d := &dataObject{o.ref("Secret", o.name), map[string]string{}, o.top().pos()}
	for _, key := range encrypted.keys() {
		var ok bool
		if d.values[key], ok = c.in.StoredEnvFile(o.name)[key]; !ok {
			d.values[key] = c.reportUnstored(encrypted.key(key), "can be decrypted only by its controller", o.name, key)
		}
	}
	c.data[d.reference] = d
}

var unsafeInName = regexp.MustCompile(`[^\w./-]+`)

// readExternalSecret reads each remote key from the variables that are stored for an env file of that name.
func (c *converter) readExternalSecret(o *object) {
	spec, values := o.top().get("spec"), map[string]string{}
	remote := func(ref node) (file string) {
		ref.as("RemoteRef").get("decodingStrategy").oneOf("None")
		return unsafeInName.ReplaceAllString(strings.Trim(ref.get("key").str(), "/"), "-")
	}
	template, prefixes := spec.get("target.template"), map[string]string{}
	for _, from := range spec.get("dataFrom").items() {
		if from.get("sourceRef.generatorRef").exists() || !from.get("extract").exists() {
			from.refuse("must use extract; store the values, and name them there")
		}
		from.get("sourceRef").whole()
		file := remote(from.get("extract"))
		stored, rename := c.in.StoredEnvFile(file), readRewrites(from.get("rewrite"))
		prefixes[file] = rename("")
		if stored == nil {
			c.reportUnstored(from.get("extract"), "names the key "+file, file, "")
		}
		for name, value := range stored {
			values[rename(name)] = value
		}
	}
	for _, item := range spec.get("data").items() {
		ref := item.get("remoteRef")
		file, key := remote(ref), unsafeInName.ReplaceAllString(cmp.Or(ref.get("property").str(), "value"), "-")
		var ok bool
		if values[item.get("secretKey").str()], ok = c.in.StoredEnvFile(file)[key]; !ok {
			values[item.get("secretKey").str()] = c.reportUnstored(ref, "names the key "+file, file, key)
		}
	}
	out := values
	if template.get("mergePolicy").oneOf("Replace", "Merge") == "Replace" && template.get("data").exists() {
		out = map[string]string{}
	}
	out = maps.Clone(out)
	for _, key := range template.get("data").keys() {
		out[key] = c.fillTemplate(template.get("data").key(key), values, prefixes)
	}
	ref := o.ref("Secret", cmp.Or(spec.get("target.name").str(), o.name))
	c.data[ref] = &dataObject{ref, out, o.top().pos()}
}

func readRewrites(list node) func(string) string {
	var steps []func(string) string
	for _, item := range list.items() {
		pattern, err := regexp.Compile(item.get("regexp.source").str())
		target := item.get("regexp.target").str()
		if err == nil {
			steps = append(steps, func(name string) string { return pattern.ReplaceAllString(name, target) })
		} else {
			item.get("regexp.source").refuse("is not a regular expression: %v", err)
		}
	}
	return func(name string) string {
		for _, step := range steps {
			name = step(name)
		}
		return name
	}
}

var (
	templateAction = regexp.MustCompile(`(?s)\{\{.*?\}\}`)
	templateField  = regexp.MustCompile(`^\{\{-?\s*(?:\.(\w+)|index \. "([^"]+)")\s*(?:\|\s*toString\s*)?-?\}\}$`)
)

// fillTemplate substitutes the values in an ExternalSecret's template. It has no functions, since the values are sealed.
// prefixes holds what the rewrites put before the names of each env file.
func (c *converter) fillTemplate(n node, values, prefixes map[string]string) string {
	return templateAction.ReplaceAllStringFunc(n.str(), func(action string) string {
		m := templateField.FindStringSubmatch(action)
		if m == nil {
			n.refuse("uses %.60s; only plain references such as {{ .password }} are supported", action)
			return ""
		}
		value, ok := values[m[1]+m[2]]
		for _, file := range slices.Sorted(maps.Keys(prefixes)) {
			if key, hasPrefix := strings.CutPrefix(m[1]+m[2], prefixes[file]); !ok && hasPrefix {
				return c.reportUnstored(n, "uses the value "+m[1]+m[2], file, key)
			}
		}
		if !ok {
			n.add(manifest.Error, RuleMissing, "uses the value %s, which data and dataFrom do not provide", m[1]+m[2])
		}
		return value
	})
}
