package sources

import (
	"path"
	"slices"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// withoutUnrelatedLinks drops the notices about unusable links outside a source's path. One about the directory of a
// deployed stack stays, because it keeps that stack from being pruned.
func withoutUnrelatedLinks(omitted []manifest.Problem, src admission.Source) []manifest.Problem {
	deployed := func() []manifest.DeployedStack { return nil }
	if src.Values != nil && src.Values.Deployed != nil {
		deployed = sync.OnceValue(src.Values.Deployed)
	}
	return slices.DeleteFunc(slices.Clone(omitted), func(p manifest.Problem) bool {
		isLink := p.Rule == manifest.RuleTree+string(git.ProblemSymlink)
		isInPath := manifest.IsWithin(p.File, path.Clean("./"+src.Path))
		isBehindLink := func(s manifest.DeployedStack) bool { return manifest.IsWithin(s.Dir, p.File) }
		return isLink && !isInPath && !slices.ContainsFunc(deployed(), isBehindLink)
	})
}
