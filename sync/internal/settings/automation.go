package settings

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
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxAutomationRules limits the image updates and promotions of a source.
const maxAutomationRules = 1000

type imageUpdateEntry struct {
	Stack    string          `yaml:"stack" doc:"Stack name."`
	Service  string          `yaml:"service" doc:"Service whose image is updated."`
	Semver   yamlfile.Scalar `yaml:"semver" doc:"Version range, such as ^1.4."`
	Pattern  string          `yaml:"pattern" doc:"Regular expression for whole tags. Its first group, if any, is the version."`
	Digest   bool            `yaml:"digest" doc:"Pin the digest, and follow it when the tag is pushed again."`
	MinAge   string          `yaml:"minAge" doc:"How long the cluster must have seen an image, such as 48h. Default 0s."`
	Interval string          `yaml:"interval" doc:"Time between registry checks. Default 15m, or 6h with all."`
	Mode     string          `yaml:"mode" enum:"notify pull-request commit" doc:"Action for a new image. Default pull-request."`
	Cluster  string          `yaml:"cluster" doc:"Cluster that runs the rule. Default: the only one that runs the stack without a promotion's file."`

	All       bool     `yaml:"all" doc:"Cover every image of the source, or of stack, that no other rule covers."`
	Exclude   []string `yaml:"exclude" doc:"With all: services to leave out, as STACK or STACK/SERVICE patterns."`
	UpTo      string   `yaml:"upTo" enum:"digest patch minor major" doc:"With all: the largest kind of update. Default minor."`
	Group     string   `yaml:"group" enum:"stack image all" doc:"With all: the updates that share a commit. Default stack."`
	Schedule  string   `yaml:"schedule" doc:"With all: cron expression for when updates are proposed. Default: at once."`
	TimeZone  string   `yaml:"timezone" doc:"Time zone of the schedule. Default UTC."`
	Automerge []string `yaml:"automerge" doc:"With all: the kinds of update that need no review: digest, patch, minor, major."`
}

type promotionEntry struct {
	From  string `yaml:"from" doc:"Stack whose digests are promoted."`
	To    string `yaml:"to" doc:"Stack that receives them."`
	File  string `yaml:"file" doc:"Compose file that receives them instead, relative to gitops.yaml."`
	After string `yaml:"after" doc:"How long the stack must have been healthy, such as 1h."`

	Cluster string `yaml:"cluster" doc:"Cluster that runs the rule. Default: the only one that runs from without file."`
}

func ruleDuration(key, text string, least time.Duration) (manifest.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < least {
		return 0, fmt.Errorf("%s is %q; use a duration of at least %s, such as 2h", key, text, least)
	}
	return manifest.Duration(d), nil
}

func (e imageUpdateEntry) parse() (rule manifest.ImageUpdate, err error) {
	rule = manifest.ImageUpdate{
		Stack: e.Stack, Service: e.Service, Semver: string(e.Semver), Pattern: e.Pattern, Digest: e.Digest,
		Mode: cmp.Or(e.Mode, manifest.UpdatePullRequest),
	}
	interval := "15m"
	switch {
	case e.All:
		interval, err = "6h", e.parseAll(&rule)
		if err != nil {
			return rule, err
		}
	case e.Stack == "" || e.Service == "":
		return rule, errors.New("set stack and service, or all: true")
	case e.Semver == "" && e.Pattern == "" && !e.Digest:
		return rule, errors.New("set semver, pattern or digest")
	case e.UpTo+e.Group+e.Schedule+e.TimeZone != "" || len(e.Exclude)+len(e.Automerge) > 0:
		return rule, errors.New("exclude, upTo, group, schedule and automerge need all: true instead of service")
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
	rule.Interval, err = ruleDuration("interval", cmp.Or(e.Interval, interval), time.Second)
	return rule, err
}

func (e promotionEntry) parse(dir string) (rule manifest.Promotion, err error) {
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
func (s *File) checkAutomation() (faults []*diag.Fault) {
	seen := map[[4]string]bool{}
	add := func(id [4]string, index int, err error) {
		switch {
		case err == nil && seen[id]:
			err = errors.New("an earlier entry has the same target; remove one")
		case len(seen) == maxAutomationRules:
			err = fmt.Errorf("more than %d rules; split the source", maxAutomationRules)
		}
		seen[id] = true
		if err != nil {
			faults = append(faults, diag.Faultf(s.Line(id[0], index), "settings", "%s[%d]: %v", id[0], index, err))
		}
	}
	for i, e := range s.ImageUpdates {
		_, err := e.parse()
		add([4]string{"imageUpdates", e.Stack, e.Service, e.Cluster}, i, cmp.Or(err, s.checkRuleCluster(e.Cluster)))
	}
	for i, e := range s.Promotions {
		_, err := e.parse(path.Dir(s.Path))
		add([4]string{"promotions", e.From, e.To, e.File}, i, cmp.Or(err, s.checkRuleCluster(e.Cluster)))
	}
	return faults
}

// AddAutomation adds the rules that a cluster runs to a bundle, and warns about those that cannot work. read returns a
// file of the repository.
func (s *File) AddAutomation(b *manifest.Bundle, cluster string, read func(string) ([]byte, error)) []manifest.Problem {
	a := &assignment{File: s, bundle: b, cluster: cluster, read: read, documents: map[string]*yaml.Node{}}
	warn := func(key string, index int, stack, name string) {
		isFound := slices.ContainsFunc(b.Found, func(s manifest.FoundStack) bool { return s.Name == stack })
		if hasOwnError := isFound && a.stack(stack) == nil; !hasOwnError {
			a.warnAboutRule("settings", key, index, "has no effect: %s is missing; correct or remove the rule", name)
		}
	}
	for i, e := range s.ImageUpdates {
		if e.All {
			if e.Stack != "" && a.runsStack(cluster, e.Stack) && a.stack(e.Stack) == nil {
				warn("imageUpdates", i, e.Stack, "stack "+e.Stack)
			}
			continue
		}
		rule, _ := e.parse()
		if !a.runsUpdate(i, rule) {
			continue
		}
		if _, _, c := FindContainer(b, e.Stack, e.Service); c != nil {
			rule.Image = c.Image
			if a.noteBuilt(i, e.Stack, c) {
				continue
			}
		} else {
			warn("imageUpdates", i, e.Stack, "service "+e.Stack+"/"+e.Service)
		}
		b.Automation.ImageUpdates = append(b.Automation.ImageUpdates, rule)
	}
	a.coverAllImages()
	for i, e := range s.Promotions {
		rule, _ := e.parse(path.Dir(s.Path))
		if !a.runsPromotion(i, rule) {
			continue
		}
		for _, name := range []string{e.From, e.To} {
			if name != "" && a.stack(name) == nil {
				warn("promotions", i, name, "stack "+name)
			}
		}
		b.Automation.Promotions = append(b.Automation.Promotions, rule)
	}
	return append(a.warnings, s.warnAboutWatchtowerRule()...)
}

// FindContainer returns the container that has a name in a stack, with its service, or nils.
func FindContainer(b *manifest.Bundle, stack, name string) (*manifest.Stack, *manifest.Service, *manifest.Container) {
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
