package proxylists

import (
	"net/netip"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file recognizes lists of trusted proxies by the names that common programs give them. That is a guess.

const (
	listName = `trust(?:ed)?[ _.-]?(?:reverse[_-]?)?(?:prox|ips|downstream)|prox(?:y|ies)[_.-]?(?:trusted|whitelist)|` +
		`real[_-]?ip[_-](?:from|cidr|trusted)|RemoteIPInternalProxy|forwarded[_-]allow[_-]ips`
	privateWord = `private_ranges|private_subnets|uniquelocal`
	// listValue ends at a semicolon, or at the first word that does not belong to a list, such as the next key.
	listValue = `(?:[a-f\d]*:[a-f\d]*:[a-f\d:]*|[^a-z;]|` + privateWord + `|static|array|loopback|linklocal|localhost)*`
)

var (
	namePattern    = regexp.MustCompile(`(?i)` + listName)
	listPattern    = regexp.MustCompile(`(?i)(?:` + listName + `)[\w-]*(` + listValue + `)`)
	privatePattern = regexp.MustCompile(`(?i)` + privateWord)
	rangePattern   = regexp.MustCompile(`\d+\.\d+\.\d+\.\d+/\d+`)
	comment        = regexp.MustCompile(`(?m)(^|\s)(#|//).*|^\s*;.*`)
	// itemNumber ends the name of a variable or label that has one entry of a list.
	itemNumber = regexp.MustCompile(`[_.\[]+\d+\]?$`)
	unusedFile = regexp.MustCompile(`\.(md|rst|bak|dist|example|sample)$`)
)

// Read returns the ranges in a service's lists of trusted proxies, by setting, such as "variable TRUSTED_PROXIES" or
// "file /etc/nginx/nginx.conf". secret returns the value of a secret, or nil. files may be nil.
func Read(
	spec *manifest.Service, files change.MountedFiles, secret func(manifest.SecretUse) []byte,
) map[string][]netip.Prefix {
	r := reader{}
	r.addPairs("label", spec.Labels)
	for _, c := range spec.Containers {
		for _, use := range c.Secrets {
			if use.HoldsValues() {
				c = c.MapSealable(asWords(manifest.DecodeSealedValues(secret(use))).Reveal)
			} else {
				r.addFile(use.Target, string(secret(use)))
			}
		}
		r.addPairs("variable", c.Env)
		r.addPairs("label", c.Labels)
		for _, words := range []*[]string{c.Entrypoint, c.Command} {
			if words != nil {
				r.addText("command", strings.Join(*words, " "))
			}
		}
		for _, m := range c.Mounts {
			if m.Digest == "" || files == nil {
				continue
			}
			texts := files(m)
			for _, path := range state.Keys(texts) {
				r.addFile(path, texts[path])
			}
		}
	}
	return r
}

// asWords keeps a plan from guessing a sealed value by making it part of an address.
func asWords(values manifest.SealedValues) manifest.SealedValues {
	words := manifest.SealedValues{}
	for _, placeholder := range state.Keys(values) {
		words[placeholder] = " " + values[placeholder] + " "
	}
	return words
}

// reader has the ranges of each setting.
type reader map[string][]netip.Prefix

func (r reader) addPairs(kind string, pairs map[string]string) {
	for _, name := range state.Keys(pairs) {
		switch value := pairs[name]; {
		case !mayHaveRange(value):
		case namePattern.MatchString(name):
			r.addList(kind+" "+itemNumber.ReplaceAllString(name, ""), value)
		default:
			r.addText(kind+" "+name, value)
		}
	}
}

func (r reader) addFile(path, text string) {
	if !unusedFile.MatchString(path) {
		r.addText("file "+path, text)
	}
}

func (r reader) addText(setting, text string) {
	if !mayHaveRange(text) {
		return
	}
	text = comment.ReplaceAllString(strings.TrimPrefix(text, "\ufeff"), "$1")
	for _, match := range listPattern.FindAllStringSubmatch(text, -1) {
		r.addList(setting, match[1])
	}
}

func (r reader) addList(setting, list string) {
	for _, entry := range rangePattern.FindAllString(list, -1) {
		if p, err := netip.ParsePrefix(entry); err == nil {
			r[setting] = append(r[setting], p.Masked())
		}
	}
	if privatePattern.MatchString(list) {
		r[setting] = append(r[setting], containerRanges...)
	}
}

// mayHaveRange spares most texts the slower patterns.
func mayHaveRange(text string) bool {
	return strings.Contains(text, ".0/") || strings.Contains(text, ".1/")
}
