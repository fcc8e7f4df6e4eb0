package policy

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The files of a policy source whose rules each node enforces.
const (
	ImagesFile  = "images.yaml"
	RuntimeFile = "runtime.yaml"
)

// MaxNodeRulesSize limits the encoded [NodeRules], including keys and trusted roots, because they are replicated.
const MaxNodeRulesSize = 128 << 10

// NodeRules returns the rules of images.yaml and runtime.yaml.
func (e *Engine) NodeRules() NodeRules { return e.opts.Source.Node }

var severities = []string{"low", "medium", "high", "critical"}

// SeverityRank orders the severities of vulnerabilities. Unknown and negligible ones rank as low.
func SeverityRank(severity string) int { return max(0, slices.Index(severities, severity)) }

// loadNodeRules reads images.yaml and runtime.yaml.
func loadNodeRules(fsys fs.FS) (rules NodeRules, _ error) {
	var errs []error
	for _, name := range []string{ImagesFile, RuntimeFile} {
		wrong := strings.TrimSuffix(name, ".yaml") + ".yml"
		if _, err := fs.Stat(fsys, wrong); err == nil {
			errs = append(errs, fmt.Errorf("%s: rename it to %s", wrong, name))
		}
		data, err := readLimited(fsys, name, MaxNodeRulesSize)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		d, root := parseYAML(name, data)
		if name == RuntimeFile {
			rules.Programs = d.programRules(root)
		} else {
			d.fields(root, yamlFields{
				"scan": func(n *yaml.Node) { rules.Scan = d.scanRule(n) },
				"signatures": func(n *yaml.Node) {
					for _, item := range d.list(n) {
						rules.Signatures = append(rules.Signatures, d.signatureRule(fsys, item))
					}
				},
			})
		}
		errs = append(errs, err, d.err())
	}
	if len(manifest.Canonical(rules)) > MaxNodeRulesSize {
		errs = append(errs, fmt.Errorf("%s: with %s, keys and trusted roots, it exceeds %d bytes; merge or remove rules",
			ImagesFile, RuntimeFile, MaxNodeRulesSize))
	}
	return rules, errors.Join(errs...)
}

type yamlFields = map[string]func(*yaml.Node)

// repositoryPattern needs a registry, so that a short name cannot silently match nothing.
var repositoryPattern = regexp.MustCompile(
	`^(localhost|[a-z0-9-]+(\.[a-z0-9-]+)+|[a-z0-9.-]+:\d+)(/[a-z0-9._-]+)*/([a-z0-9._-]+|\*)$`)

func (d *document) signatureRule(fsys fs.FS, item *yaml.Node) (r SignatureRule) {
	filled := func(n *yaml.Node) []*yaml.Node {
		items := d.list(n)
		if len(items) == 0 && !d.failed(n.Line) {
			d.fail(n, "the list is empty; remove the key to match everything")
		}
		return items
	}
	d.fields(item, yamlFields{
		"images": func(n *yaml.Node) {
			for _, image := range filled(n) {
				r.Images = append(r.Images, d.text(image))
				if !repositoryPattern.MatchString(image.Value) {
					d.fail(image, "invalid image %q; use a full name without a tag, such as docker.io/library/nginx, "+
						"or a prefix such as ghcr.io/acme/*", image.Value)
				}
			}
		},
		"stacks": func(n *yaml.Node) {
			for _, stack := range filled(n) {
				r.Stacks = append(r.Stacks, d.text(stack))
			}
		},
		"signers": func(n *yaml.Node) {
			for _, signer := range d.list(n) {
				r.Signers = append(r.Signers, d.signer(fsys, signer))
			}
		},
		"unsigned": func(n *yaml.Node) { r.Unsigned = d.oneOf(n, "allow") != "" },
	})
	if r.Unsigned == (len(r.Signers) > 0) && !d.failed(item.Line) {
		d.fail(item, "a rule needs either `signers` or `unsigned: allow`")
	}
	return r
}

func (d *document) signer(fsys fs.FS, item *yaml.Node) (s Signer) {
	file := func(n *yaml.Node, want string, isValid func([]byte) bool) string {
		data, err := readLimited(fsys, path.Clean(d.text(n)), MaxNodeRulesSize)
		if err != nil || !isValid(data) {
			d.fail(n, "%q is not %s; give the path of one in the policy source", n.Value, want)
		}
		return string(data)
	}
	log, before := "", len(d.errs)
	d.fields(item, yamlFields{
		"key":         func(n *yaml.Node) { s.Key = file(n, "a PEM public key", isPublicKey) },
		"trustedRoot": func(n *yaml.Node) { s.TrustedRoot = file(n, "a trusted root in JSON", json.Valid) },
		"issuer":      func(n *yaml.Node) { s.Issuer = d.text(n) },
		"identity": func(n *yaml.Node) {
			if text := d.text(n); text != "" {
				s.Identity = "^" + strings.ReplaceAll(regexp.QuoteMeta(text), `\*`, ".*") + "$"
			}
		},
		"transparencyLog": func(n *yaml.Node) { log = d.oneOf(n, "true", "false") },
	})
	s.TransparencyLog = log == "true" || log == "" && s.Key == ""
	isKey, isKeyless := s.Key != "" && s.Issuer+s.Identity == "", s.Key == "" && s.Issuer != "" && s.Identity != ""
	switch {
	case len(d.errs) > before:
	case !isKey && !isKeyless:
		d.fail(item, "a signer needs either `key`, or both `issuer` and `identity`")
	case isKeyless && !s.TransparencyLog && s.TrustedRoot == "":
		d.fail(item, "a keyless signer needs the transparency log, unless `trustedRoot` names your own authority")
	}
	return s
}

func isPublicKey(data []byte) bool {
	block, rest := pem.Decode(data)
	if block == nil || strings.Contains(string(rest), "-----BEGIN") {
		return false
	}
	_, err := x509.ParsePKIXPublicKey(block.Bytes)
	return err == nil
}

func (d *document) scanRule(item *yaml.Node) *ScanRule {
	s, before := &ScanRule{Interval: manifest.Duration(24 * time.Hour), Report: "high"}, len(d.errs)
	d.fields(item, yamlFields{
		"scanner": func(n *yaml.Node) { s.Scanner = d.oneOf(n, "grype", "trivy") },
		"report":  func(n *yaml.Node) { s.Report = d.oneOf(n, severities...) },
		"block":   func(n *yaml.Node) { s.Block = d.oneOf(n, severities...) },
		"offline": func(n *yaml.Node) { s.Offline = d.oneOf(n, "true", "false") == "true" },
		"interval": func(n *yaml.Node) {
			interval, err := time.ParseDuration(d.text(n))
			s.Interval = manifest.Duration(interval)
			if err != nil || interval < time.Minute {
				d.fail(n, "invalid interval %q; use at least 1m, such as 24h", n.Value)
			}
		},
		"exemptions": func(n *yaml.Node) {
			for _, item := range d.list(n) {
				var e Exemption
				before := len(d.errs)
				d.fields(item, yamlFields{
					"id":     func(n *yaml.Node) { e.Rule = d.text(n) },
					"stack":  func(n *yaml.Node) { e.Stack = d.text(n) },
					"reason": func(n *yaml.Node) { e.Reason = d.text(n) },
					"until":  func(n *yaml.Node) { e.Until = d.day(n) },
				})
				isComplete := e.Rule != "" && e.Reason != "" && !e.Until.IsZero() && !e.Until.Equal(permanent)
				if !isComplete && len(d.errs) == before {
					d.fail(item, "an exemption needs `id`, `reason` and a date, as in `until: 2027-01-31`")
				}
				s.Exemptions = append(s.Exemptions, e)
			}
		},
	})
	if s.Scanner == "" && len(d.errs) == before {
		d.fail(item, "scan has no scanner; add `scanner: grype` or `scanner: trivy`")
	}
	if s.Block != "" && SeverityRank(s.Block) < SeverityRank(s.Report) {
		s.Report = s.Block
	}
	return s
}

func (d *document) oneOf(n *yaml.Node, values ...string) string {
	text := d.text(n)
	if !slices.Contains(values, text) {
		d.fail(n, "unknown value %q; expected one of: %s", text, strings.Join(values, ", "))
		return ""
	}
	return text
}
