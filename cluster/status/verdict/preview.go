package verdict

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file words a preview that has started before CI has pushed its image. It is deployed once that exists.

// NamesCommit reports whether a text has the commit of a revision, as an image with GITOPS_COMMIT_SHORT does.
func NamesCommit(text string, rev manifest.Revision) bool {
	return rev.Commit != "" && strings.Contains(text, fmt.Sprintf("%.7s", rev.Commit))
}

// awaitedImage returns the image of its commit that a preview lacks, or "".
func awaitedImage(s *status.StackStatus) string {
	if _, isPreview := state.ParentSource(s.Source); !isPreview {
		return ""
	}
	for i := range s.Services {
		task := failingTask(&s.Services[i])
		if task != nil && task.Report.Reason.ID == catalog.ImageMissing && NamesCommit(task.Image, s.Outcome.Revision) {
			return task.Image
		}
	}
	f, _ := findFailure(s, s.Outcome.Reason.Cause.Service)
	if s.Outcome.Reason.ID == catalog.ImageMissing && NamesCommit(f.To, s.Outcome.Revision) {
		return f.To
	}
	return ""
}

// withAwaitedImage replaces the concerns that follow from an awaited image with one note.
func withAwaitedImage(s *status.StackStatus, all []Concern) []Concern {
	image := awaitedImage(s)
	if image == "" {
		return all
	}
	isEffect := func(c Concern) bool {
		isMissing := c.Reason == catalog.ImageMissing && NamesCommit(c.Message, s.Outcome.Revision)
		return isMissing || c.isDependent || c.Kind == ConcernRollback
	}
	why := state.Reason{ID: catalog.ImageMissing, Message: "waiting for CI to push " + FamiliarName(image)}
	note := newStackConcern(ConcernDeployment, s.Name, SeverityInfo, why)
	note.Title = s.Name + " waits for its image"
	return append(slices.DeleteFunc(slices.Clone(all), isEffect), note)
}
