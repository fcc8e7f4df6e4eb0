// Package imagepolicy enforces images.yaml of the policy source: cosign signatures and vulnerability scans.
//
// The gate runs on the node that creates a container and sees the digest that it is created from, so it covers every
// way in which an image is chosen. cosign and the scanners are separate programs.
package imagepolicy

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Runtime gives other programs access to images. cluster/runtime/containerd implements it.
type Runtime interface {
	RegistryAccess(ctx context.Context, host string) (user, password, certDir string, plain bool, err error)
	ImageLogin(ctx context.Context, ref string) (user, password string, err error)
	ExportLayout(ctx context.Context, ref, digest, platform, dir string) error
}

// Config holds the dependencies of the feature.
type Config struct {
	Runtime Runtime
	Dir     string // for verified digests, the programs' caches and exported images; created when needed
	RunDir  string // for registry logins while cosign runs
}

type gate struct {
	feature.Host
	cfg      Config
	verifies singleflight.Group
	cosigns  chan struct{} // limits concurrent runs
	scanning chan struct{} // held during a scan
	scans    sync.Map      // this node's results by record name, which serve while there is no leader

	mu      sync.Mutex
	version uint64
	decoded policy.NodeRules
}

// New returns the feature and installs its gate in the worker.
func New(host feature.Host, cfg Config) feature.Feature {
	g := &gate{Host: host, cfg: cfg, cosigns: make(chan struct{}, 2), scanning: make(chan struct{}, 1)}
	host.Worker.UseImageGate(g)
	signatures := &audit{gate: g} // outlasts a restart of its controller, as while there is no leader
	return feature.Feature{
		Controllers: []control.Controller{
			control.OnNode("image scans", func(ctx context.Context, _ control.State) error {
				return g.repeat(ctx, hasScan, g.scanDue)
			}),
			control.OnNode("running signatures", func(ctx context.Context, _ control.State) error {
				return g.repeat(ctx, hasSignatures, signatures.step)
			}),
			control.OnLeader("new vulnerabilities", func(ctx context.Context, l control.Leader) error {
				return g.repeat(ctx, hasScan, func(ctx context.Context, v *state.View) error {
					return control.ProposeAll(ctx, l, "leader", announce(v, g.rules().Scan, l.Now()))
				})
			}),
		},
		Routes:  []api.Route{api.ListImageScans.Handle(g.list)},
		Notices: g.notices,
	}
}

// rules returns the current rules, which callers must not modify.
func (g *gate) rules() policy.NodeRules {
	g.mu.Lock()
	defer g.mu.Unlock()
	v := g.View()
	if stored, _ := v.Records.Get(admission.NodeRules.Key("")); stored.Version != g.version {
		e, _ := admission.NodeRules.Get(v, "")
		g.version, g.decoded = e.Version, e.Value
	}
	return g.decoded
}

// stepInterval is the pause between two looks at the running images.
const stepInterval = 5 * time.Second

func hasScan(rules policy.NodeRules) bool       { return rules.Scan != nil }
func hasSignatures(rules policy.NodeRules) bool { return len(rules.Signatures) > 0 }

// repeat calls step regularly while the rules need it, and once after each change of the rules.
func (g *gate) repeat(
	ctx context.Context, needs func(policy.NodeRules) bool, step func(context.Context, *state.View) error,
) error {
	work := periodic.Work{Name: "image-policy", Log: g, WakesOn: admission.NodeRules.Changed}
	return work.Run(ctx, func(ctx context.Context, v *state.View) (interval time.Duration, _ error) {
		if needs(g.rules()) {
			interval = stepInterval
		}
		return interval, step(ctx, v)
	})
}

// IsActive implements [taskrun.ImageGate].
func (g *gate) IsActive() bool {
	rules := g.rules()
	return len(rules.Signatures) > 0 || rules.Scan != nil && rules.Scan.Block != ""
}

// Check implements [taskrun.ImageGate].
func (g *gate) Check(ctx context.Context, image taskrun.GatedImage) *taskrun.Refusal {
	rules := g.rules()
	if len(rules.Signatures) > 0 {
		if refusal := g.CheckSignature(ctx, rules, image); refusal != nil {
			return refusal
		}
	}
	if rules.Scan == nil || rules.Scan.Block == "" {
		return nil
	}
	t := target{Ref: image.Ref, Digest: image.Digest, Platform: platformOf(g.View(), g.ID, image.Platform)}
	return judge(rules.Scan, image, g.scan(ctx, rules.Scan, t, gateRetry), g.Now().Wall)
}

func refuse(id string, image taskrun.GatedImage, format string, args ...any) *taskrun.Refusal {
	message := fmt.Sprintf("image %s (%.19s) %s", image.Ref, image.Digest, fmt.Sprintf(format, args...))
	if image.Digest == "" { // a plan has not built it
		message = "image " + image.Ref + " " + fmt.Sprintf(format, args...)
	}
	return &taskrun.Refusal{
		Reason: state.Reason{ID: id, Message: message}, IsVerdict: id == catalog.ImageUnsigned || id == catalog.ImageVulnerable,
	}
}

func (g *gate) notices(v *state.View) (notices []api.Notice) {
	rules := g.rules()
	if hasSignatures(rules) {
		notices = append(notices, unsignedNotices(v)...)
	}
	for _, s := range scansOf(v, rules.Scan, g.Now().Wall) {
		if s.Outcome == api.ScanFailed {
			// The cause varies between attempts, and each new message would be notified.
			message := fmt.Sprintf("could not scan image %s of %s/%s", s.Image, s.Stack, s.Service)
			notices = append(notices, api.Notice{
				Stack: s.Stack, Service: s.Service, Reason: state.Reason{ID: catalog.ImageUnscanned, Message: message},
				Action: "see the cause with `gitopsctl image scans " + s.Stack + "`",
			})
		}
	}
	return notices
}

func (g *gate) list(_ context.Context, r api.Reader, q api.StackQuery) ([]api.ImageScan, error) {
	if _, err := r.Stacks(q.Stack); err != nil {
		return nil, err
	}
	rule := g.rules().Scan
	if rule == nil {
		return nil, api.Conflictf("images are not scanned; add `scan` to images.yaml in the policy source")
	}
	out := []api.ImageScan{}
	for _, s := range scansOf(g.View(), rule, g.Now().Wall) {
		if r.Sees(s.Stack) && (q.Stack == "" || q.Stack == s.Stack) {
			out = append(out, s)
		}
	}
	return out, nil
}
