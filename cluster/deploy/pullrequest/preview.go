package pullrequest

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	previewLabel = "gitopsd-preview"
	defaultTTL   = 72 * time.Hour
)

// Preview describes what a preview source runs. It never follows the branch by itself.
type Preview struct {
	Source  string    `json:"source"` // that the pull request belongs to
	Number  int       `json:"number"`
	Commit  string    `json:"commit"`
	Stacks  []string  `json:"stacks"` // by their names in the repository
	Expires time.Time `json:"expires"`
}

// PreviewOf returns the preview of a preview source.
func PreviewOf(v *state.View, source string) (Preview, error) {
	if e, _ := records.Get(v, source); e.Value.Preview != nil {
		return *e.Value.Preview, nil
	}
	return Preview{}, fmt.Errorf("preview %s has been removed", source)
}

// Revision returns the revision that the preview runs.
func (p Preview) Revision() manifest.Revision {
	return manifest.Revision{Ref: "pr-" + strconv.Itoa(p.Number), Commit: p.Commit}
}

// updatePreview starts, updates or removes a preview, and returns the text for the comment.
func (r *reviewer) updatePreview(ctx context.Context, p *pull) (string, error) {
	if r.previews.Max == 0 || !slices.Contains(p.remote.Labels, previewLabel) {
		p.Expired = ""
		return "", r.removePreview(ctx, p)
	}
	switch {
	case p.Expired == p.Head:
		return "The preview expired. Push a commit, or remove the label and add it again.", nil
	case p.planned != p.Head: // an earlier commit keeps running
	case len(p.Stacks) == 0:
		return "There is no preview, because no stack changes.", r.removePreview(ctx, p)
	case p.Preview == nil && r.countPreviews() >= r.previews.Max:
		return fmt.Sprintf("The preview waits for another one to end (limit: %d).", r.previews.Max), nil
	case p.Preview == nil || p.Preview.Commit != p.Head:
		expires := time.Now().Add(cmp.Or(r.previews.TTL.Std(), defaultTTL))
		p.Preview = &Preview{Source: r.source, Number: p.Number, Commit: p.Head, Stacks: p.Stacks, Expires: expires}
	}
	if p.Preview == nil {
		return "", nil
	}
	err := r.deployPreview(ctx, p)
	return p.describePreview(r.leader.View(), r.host.Backend), err
}

func (r *reviewer) countPreviews() (n int) {
	for _, p := range r.pulls {
		if p.Preview != nil {
			n++
		}
	}
	return n
}

// deployPreview has the preview's commit admitted like that of any source.
func (r *reviewer) deployPreview(ctx context.Context, p *pull) error {
	v, commit := r.leader.View(), p.Preview.Commit
	e, exists := v.Sources.Get(p.name())
	if isStale := r.repos.TakeTrigger(p.name()); exists && p.previewSynced == commit && !isStale {
		return nil
	}
	p.previewSynced = ""
	parent, _ := v.Sources.Get(r.source)
	next := e.Value
	next.Name, next.URL, next.Path = p.name(), parent.Value.URL, parent.Value.Path
	next.Yes, next.Approved = true, commit
	if err := r.propose(ctx, records.Set(p.name(), p.record), state.Put(p.name(), e.Version, next)); err != nil {
		return err
	}
	sync := api.Operation{Kind: api.OpSync, ID: api.NewRequestID(), Source: p.name(), Actor: actor}
	_, err := r.host.Backend.Operate(ctx, sync)
	if err == nil {
		p.previewSynced = commit
	}
	return err
}

// describePreview records the preview's stacks and links, and formats them with their outcomes.
func (p *pull) describePreview(v *state.View, backend api.Backend) string {
	var results []result
	var addresses, missing strings.Builder
	p.PreviewStacks, p.PreviewURLs = nil, nil
	src, _ := v.Sources.Get(p.name())
	for _, original := range p.Preview.Stacks {
		name := p.Preview.stackName(original)
		e, exists := v.Stacks.Get(name)
		if exists && e.Value.Source != p.name() {
			results = append(results, ownedResult(name))
		} else if exists {
			spec := admission.AppliedSpec(v, e.Value)
			results = append(results, currentResult(v, api.VerdictIn(v, backend, name)))
			p.PreviewStacks, p.PreviewURLs = append(p.PreviewStacks, name), append(p.PreviewURLs, spec.URLs()...)
			writePorts(&addresses, v, name)
			p.writeMissingValues(&missing, v, original, e.Value.Wanted, spec.Secrets)
		}
	}
	if src.Value.Accepted.Commit != p.Preview.Commit {
		results = []result{heldResult(src.Value)}
	}
	for _, address := range p.PreviewURLs {
		fmt.Fprintf(&addresses, "- <%s>\n", escapeLink(address))
	}
	if missing.Len() > 0 {
		addresses.WriteString("\nA preview gets none of production's values. These are not set:\n\n" + missing.String())
	}
	return fmt.Sprintf("### Preview of %s\n\n%s\n%s\nIt expires at %s.", shortCommit(p.Preview.Commit),
		formatResults(results), &addresses, p.Preview.Expires.UTC().Format("2006-01-02 15:04 MST"))
}

// variableRules are the rules of the problems that name variables without a value.
var variableRules = []string{"variable-unset", "variable-required"}

// writeMissingValues lists a preview stack's unset variables and secrets with the commands that set them. All names
// come from the repository.
func (p *pull) writeMissingValues(
	out *strings.Builder, v *state.View, original string, wanted state.Wanted, secrets []manifest.Secret,
) {
	for _, problem := range wanted.Problems {
		if slices.Contains(variableRules, problem.Rule) {
			what, _ := api.SplitAdvice(problem.Message) // the advice is for production
			command := fmt.Sprintf("gitopsctl var set --source %s --stack %s --preview NAME", p.Source, original)
			fmt.Fprintf(out, "- %s: %s. An admin sets it with %s\n", report.Code(problem.File), report.Escape(what), report.Code(command))
		}
	}
	for _, secret := range secrets {
		if secret.External && v.Secrets.Ref(secret.Name) == nil {
			fmt.Fprintf(out, "- Secret %s. An admin sets it with %s\n", report.Code(secret.Key),
				report.Code("gitopsctl secret set "+secret.Name))
		}
	}
}

// escapeLink percent-encodes everything in a route's URL that could end a Markdown autolink.
func escapeLink(address string) string {
	return strings.NewReplacer("%2F", "/", "%3A", ":", "+", "%20").Replace(url.QueryEscape(address))
}

func writePorts(out *strings.Builder, v *state.View, stack string) {
	status, _ := status.OfStack(v, stack)
	for _, svc := range status.Services {
		for _, port := range svc.Ports {
			if port.Published != 0 {
				fmt.Fprintf(out, "- %s publishes %d/%s on port %d\n",
					report.Code(stack+"/"+svc.Name), port.Target, port.Proto(), port.Published)
			}
		}
	}
}

// expirePreviews works without the forge, so that previews also end during an outage.
func (r *reviewer) expirePreviews(ctx context.Context) error {
	for _, p := range r.pulls {
		if p.Preview != nil && time.Now().After(p.Preview.Expires) {
			p.Expired = p.Preview.Commit
			if err := r.removePreview(ctx, p); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *reviewer) removePreview(ctx context.Context, p *pull) error {
	if err := r.removePreviewSource(ctx, p.name()); err != nil || p.Preview == nil {
		return err
	}
	p.Preview, p.PreviewStacks, p.PreviewURLs = nil, nil, nil
	return r.save(ctx, p)
}

// removePreviewSource removes a preview source, if it exists, with its stacks and their volumes.
func (m *manager) removePreviewSource(ctx context.Context, source string) error {
	if _, exists := m.leader.View().Sources.Get(source); !exists {
		return nil
	}
	remove := api.Operation{Kind: api.OpSourceRemove, ID: api.NewRequestID(), Source: source, Actor: actor}
	_, err := m.host.Backend.Operate(ctx, remove)
	return err
}
