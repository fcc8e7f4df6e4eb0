package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"time"

	"github.com/Masterminds/semver/v3"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxAutomationRules limits the image updates and promotions of a source.
const maxAutomationRules = 1000

type imageUpdateEntry struct {
	Stack    string `yaml:"stack" doc:"Stack name."`
	Service  string `yaml:"service" doc:"Service whose image is updated."`
	Semver   scalar `yaml:"semver" doc:"Version range, such as ^1.4."`
	Pattern  string `yaml:"pattern" doc:"Regular expression for whole tags. Its first group, if any, is the version."`
	Digest   bool   `yaml:"digest" doc:"Pin the digest, and follow it when the tag is pushed again."`
	MinAge   string `yaml:"minAge" doc:"How long the cluster must have seen an image, such as 48h. Default 0s."`
	Interval string `yaml:"interval" doc:"Time between registry checks. Default 15m."`
	Mode     string `yaml:"mode" enum:"notify pull-request commit" doc:"Action for a new image. Default pull-request."`
}

type promotionEntry struct {
	From  string `yaml:"from" doc:"Stack whose digests are promoted."`
	To    string `yaml:"to" doc:"Stack that receives them."`
	File  string `yaml:"file" doc:"Compose file that receives them instead, relative to gitops.yaml."`
	After string `yaml:"after" doc:"How long the stack must have been healthy, such as 1h."`
}

func ruleDuration(key, text string, least time.Duration) (manifest.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < least {
		return 0, fmt.Errorf("%s is %q; use a duration of at least %s, such as 2h", key, text, least)
	}
	return manifest.Duration(d), nil
}

func (e imageUpdateEntry) read() (rule manifest.ImageUpdate, err error) {
	rule = manifest.ImageUpdate{
		Stack: e.Stack, Service: e.Service, Semver: string(e.Semver), Pattern: e.Pattern, Digest: e.Digest,
		Mode: cmp.Or(e.Mode, manifest.UpdatePullRequest),
	}
	if e.Stack == "" || e.Service == "" {
		return rule, errors.New("set stack and service")
	}
	if e.Semver == "" && e.Pattern == "" && !e.Digest {
		return rule, errors.New("set semver, pattern or digest")
	}
	if _, err := semver.NewConstraint(cmp.Or(rule.Semver, "*")); err != nil {
		return rule, fmt.Errorf("semver is %q; use a range such as ^1.4", e.Semver)
	}
	if _, err := regexp.Compile(e.Pattern); err != nil {
		return rule, fmt.Errorf("pattern: %w; use RE2 syntax", err)
	}
	if rule.MinAge, err = ruleDuration("minAge", cmp.Or(e.MinAge, "0s"), 0); err != nil {
		return rule, err
	}
	rule.Interval, err = ruleDuration("interval", cmp.Or(e.Interval, "15m"), time.Second)
	return rule, err
}

func (e promotionEntry) read(dir string) (rule manifest.Promotion, err error) {
	rule = manifest.Promotion{From: e.From, To: e.To}
	if e.From == "" || e.From == e.To || (e.To == "") == (e.File == "") {
		return rule, errors.New("set from, and either to (another stack) or file")
	}
	if e.File != "" {
		if rule.File = path.Join(dir, e.File); !fs.ValidPath(rule.File) {
			return rule, fmt.Errorf("file %s is outside the repository; use a path inside it", e.File)
		}
	}
	rule.After, err = ruleDuration("after", e.After, 0)
	return rule, err
}

// checkAutomation validates imageUpdates and promotions.
func (s *settings) checkAutomation() (faults []*fault) {
	seen := map[[4]string]bool{}
	add := func(id [4]string, index int, err error) {
		switch {
		case err == nil && seen[id]:
			err = errors.New("an earlier entry has the same target; remove one")
		case len(seen) == maxAutomationRules:
			err = fmt.Errorf("more than %d rules; split the source", maxAutomationRules)
		}
		if seen[id] = true; err != nil {
			faults = append(faults, faultf(s.line(id[0], index), "settings", "%s[%d]: %v", id[0], index, err))
		}
	}
	for i, e := range s.ImageUpdates {
		_, err := e.read()
		add([4]string{"imageUpdates", e.Stack, e.Service}, i, err)
	}
	for i, e := range s.Promotions {
		_, err := e.read(path.Dir(s.file))
		add([4]string{"promotions", e.From, e.To, e.File}, i, err)
	}
	return faults
}

// addAutomation adds the validated rules to a bundle and warns about those that match nothing.
func (s *settings) addAutomation(b *manifest.Bundle) (warnings []manifest.Problem) {
	warn := func(key string, index int, name string) {
		warnings = append(warnings, manifest.Problem{
			Severity: manifest.Warn, Rule: "settings", File: s.file, Line: s.line(key, index),
			Message: fmt.Sprintf("%s[%d] has no effect: %s is missing or does not render", key, index, name),
		})
	}
	for i, e := range s.ImageUpdates {
		rule, _ := e.read()
		if _, _, c := findContainer(b, e.Stack, e.Service); c != nil {
			rule.Image = c.Image
		} else {
			warn("imageUpdates", i, "service "+e.Stack+"/"+e.Service)
		}
		b.Automation.ImageUpdates = append(b.Automation.ImageUpdates, rule)
	}
	for i, e := range s.Promotions {
		for _, name := range []string{e.From, e.To} {
			if name != "" && !slices.ContainsFunc(b.Stacks, func(s manifest.Stack) bool { return s.Name == name }) {
				warn("promotions", i, "stack "+name)
			}
		}
		rule, _ := e.read(path.Dir(s.file))
		b.Automation.Promotions = append(b.Automation.Promotions, rule)
	}
	return warnings
}

// findContainer returns the container that was written as a Compose service, or nils.
func findContainer(b *manifest.Bundle, stack, name string) (*manifest.Stack, *manifest.Service, *manifest.Container) {
	for i := range b.Stacks {
		st := &b.Stacks[i]
		for j := 0; st.Name == stack && j < len(st.Services); j++ {
			svc := &st.Services[j]
			at := slices.IndexFunc(svc.Containers, func(c manifest.Container) bool { return c.Name == name })
			if at >= 0 {
				return st, svc, &svc.Containers[at]
			}
		}
	}
	return nil, nil, nil
}
