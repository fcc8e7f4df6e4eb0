package report

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// publicRepository matches the only sources of images that become links. Only GitLab has nested groups.
var publicRepository = regexp.MustCompile(
	`^(?:(github\.com|codeberg\.org)[:/](\w[\w.-]*/\w[\w.-]*)(?:/.*)?|gitlab\.com[:/]((?:\w[\w.-]*/)+\w[\w.-]*)(?:/-/.*)?)$`)

// describeSource formats the releases of an image's source with a template, or quotes a source that may not be linked.
func describeSource(source, link string, quote func(string) string) string {
	switch match := publicRepository.FindStringSubmatch(source); {
	case source == "":
		return ""
	case match == nil:
		return " (source " + quote(source) + ")"
	case match[1] != "":
		return fmt.Sprintf(link, "https://"+match[1]+"/"+match[2]+"/releases")
	default:
		return fmt.Sprintf(link, "https://gitlab.com/"+match[3]+"/-/releases")
	}
}

func imageText(image plan.ImageChange) string {
	return CleanLine(strings.ReplaceAll(image.Text, "`", "")) + describeSource(image.Source, " (%s)", CleanLine)
}

// markdownImages writes a paragraph for each step with new images.
func markdownImages(w io.Writer, steps []plan.Step) {
	for _, s := range steps {
		var lines []string
		for _, image := range s.Images {
			lines = append(lines, md(image.Text)+describeSource(image.Source, " ([releases](%s))", code))
		}
		if len(lines) > 0 {
			text := strings.Join(append(lines, md(describePause(s))), "<br>")
			fmt.Fprintf(w, "**Update %s:** %s\n\n", md(subject(s)), strings.TrimSuffix(text, "<br>"))
		}
	}
}

// AwaitedImageNote follows the verdict of a plan while CI has not pushed the image of its commit.
const AwaitedImageNote = " Waiting for CI's image."

func isAwaited(w state.Reason) bool   { return w.Cause.Code == state.CauseImageAwaited }
func isUnchecked(w state.Reason) bool { return w.ID == api.ReasonImageUnchecked }

// IsImageUpdate reports whether a plan changes nothing but images, and has nothing to add to them and its risks.
func IsImageUpdate(p api.Preview) bool {
	isOtherField := func(f manifest.Change) bool { return !strings.HasSuffix(f.Path, "].image") }
	isUnusual := func(s plan.Step) bool {
		isUpdate := s.Action == plan.ActReplace || s.Action == plan.ActUpdate || s.Action == plan.ActWait
		hasWarning := slices.ContainsFunc(otherWarnings(s), func(w state.Reason) bool { return !isUnchecked(w) })
		return !isUpdate || s.Reason.Is(catalog.ClassHold) || slices.ContainsFunc(s.Fields, isOtherField) || hasWarning
	}
	hasImages := slices.ContainsFunc(p.Steps, func(s plan.Step) bool { return len(s.Images) > 0 })
	isDowngrade := strings.Contains(strings.Join(p.Checkpoints, "\n"), api.NoteOlderImage)
	return hasImages && !slices.ContainsFunc(p.Steps, isUnusual) && !isDowngrade && !p.Denied()
}
