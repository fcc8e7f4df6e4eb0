package pullrequest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	// The sources of a repository share these bytes. GitHub refuses comments over 65,536.
	maxPlan    = 48_000
	maxOutcome = 12_000

	// Escaped text cannot contain a section marker.
	sectionStart = "<!-- gitopsd section "
	sectionEnd   = " -->"
	// footerSection sorts after the sections of every source.
	footerSection = "~cluster"
)

var checkSigns = map[string]string{forge.Pending: "⏳", forge.Success: "✅", forge.Failure: "❌"}

func shortCommit(id string) string { return report.Code(fmt.Sprintf("%.8s", id)) }

func (r *reviewer) cluster() (id, name string) {
	e, _ := r.leader.View().Clusters.Get("cluster")
	return e.Value.ID, cmp.Or(r.name, fmt.Sprintf("%.10s", e.Value.ID))
}

// publish updates the comment, the commit status and the record, as far as they changed. A comment that
// fails, as in a locked conversation, does not hold back the status.
func (r *reviewer) publish(ctx context.Context, p *pull, commit, outcome string) error {
	commentErr := r.publishComment(ctx, p, outcome)
	_, cluster := r.cluster()
	status := forge.Status{
		Commit: commit, Name: "gitopsd/" + cluster + "/" + r.source, State: p.Check, Description: p.Summary, URL: p.URL,
	}
	if p.State == forge.Open && p.remote.Fork {
		status.ForkOf = p.Number
	}
	if finder, ok := r.client.(forge.PipelineFinder); ok && p.State == forge.Open {
		if p.pipeline == nil {
			pipeline, err := finder.HeadPipeline(ctx, p.Number, commit)
			if err != nil {
				return err
			}
			p.pipeline = &pipeline
		}
		status.Pipeline = *p.pipeline
	}
	if hash := manifest.Hash(status); hash != p.Status {
		if err := r.client.SetStatus(ctx, status); err != nil {
			return err
		}
		p.Status = hash
	}
	saveErr := r.save(ctx, p)
	return cmp.Or(commentErr, saveErr)
}

// publishComment replaces this source's sections in the cluster's comment.
func (r *reviewer) publishComment(ctx context.Context, p *pull, outcome string) error {
	if p.published == "\n"+p.plan+outcome {
		return nil
	}
	sharers, unlock := r.lockRepository()
	defer unlock()
	comments, err := r.client.Comments(ctx, p.Number)
	if err != nil {
		return err
	}
	id, name := r.cluster()
	marker := "<!-- gitopsd cluster " + id + " -->"
	var own forge.Comment
	for _, c := range slices.Backward(comments) {
		if c.Author.Name == r.self && strings.HasPrefix(c.Body, marker) {
			own = c
		}
	}
	sections := parseSections(own.Body)
	sections[r.source+"/outcome"] = report.Truncate(outcome, maxOutcome/sharers)
	if p.plan != "" { // a new leader cannot compute the plan of a merged pull request again
		sections[r.source+"/plan"] = report.Truncate(p.plan, maxPlan/sharers)
	}
	if p.State != forge.Open { // nothing waits for the image of its head any longer
		sections[r.source+"/plan"] = strings.ReplaceAll(sections[r.source+"/plan"], report.AwaitedImageNote, "")
	}
	sections[footerSection] = "<sub>Cluster " + report.Code(name) + "</sub>"
	if body := marker + formatSections(sections); body != own.Body {
		err = r.client.PutComment(ctx, p.Number, own.ID, body)
		if own.ID != 0 && forge.HasStatus(err, http.StatusNotFound) { // deleted meanwhile
			err = r.client.PutComment(ctx, p.Number, 0, body)
		}
	}
	if err == nil {
		p.published = "\n" + p.plan + outcome
	}
	return err
}

// lockRepository excludes the other sources of the same repository and counts them with this one.
func (r *reviewer) lockRepository() (sharers int, unlock func()) {
	own, _ := statuses.Get(r.leader.View(), r.source)
	for _, e := range statuses.All(r.leader.View()) {
		if e.Value.Repository == own.Value.Repository {
			sharers++
		}
	}
	stored, _ := r.locks.LoadOrStore(own.Value.Repository, new(sync.Mutex))
	mu, _ := stored.(*sync.Mutex)
	mu.Lock()
	return max(sharers, 1), mu.Unlock
}

func parseSections(body string) map[string]string {
	sections := map[string]string{}
	for _, section := range strings.Split(body, sectionStart)[1:] {
		name, text, _ := strings.Cut(section, sectionEnd)
		sections[name] = text
	}
	return sections
}

func formatSections(sections map[string]string) string {
	var out strings.Builder
	for _, name := range slices.Sorted(maps.Keys(sections)) {
		if text := strings.TrimSpace(sections[name]); text != "" {
			out.WriteString("\n\n" + sectionStart + name + sectionEnd + "\n" + text)
		}
	}
	return out.String()
}
