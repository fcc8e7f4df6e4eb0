package compat

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Releases up to 0.11.0 discarded the container files of a service with a restart_policy. That stays so until its stack
// changes. The other shims must compare the stack as it was, so [WithoutCrashFiles] comes before them and
// [RestoreCrashFiles] after.

const (
	crashFilesReading = 6
	crashFilesRule    = "files-discarded"
)

func isCrashFilesNotice(p manifest.Problem) bool { return p.Rule == crashFilesRule }

// WithoutCrashFiles returns the bundle with the former default for the deployed services that have it. It does not
// modify b.
func WithoutCrashFiles(v *state.View, b *manifest.Bundle) *manifest.Bundle {
	src, _ := v.Sources.Get(b.Source)
	return EditStacks(b, func(next *manifest.Stack) []manifest.Problem {
		if src.Value.Reading >= crashFilesReading && !slices.ContainsFunc(lookup.Stack(v, next.Name).Wanted.Problems, isCrashFilesNotice) {
			return nil
		}
		deployed := FindDeployed(v, next.Name).Stack
		next.Services = slices.Clone(next.Services)
		for i := range next.Services {
			s := &next.Services[i]
			isDeclared := next.Origins[s.Name+".containerFiles"].File != ""
			if was := deployed.Service(s.Name); was != nil && was.ContainerFiles == manifest.DiscardFiles && !isDeclared {
				s.ContainerFiles = was.ContainerFiles
			}
		}
		return nil
	})
}

// RestoreCrashFiles gives the stacks of b that change anyway the default of rendered, and the others a notice. It does
// not modify b.
func RestoreCrashFiles(v *state.View, b, rendered *manifest.Bundle) *manifest.Bundle {
	return EditStacks(b, func(next *manifest.Stack) (notices []manifest.Problem) {
		full := &rendered.Stacks[slices.IndexFunc(rendered.Stacks, func(s manifest.Stack) bool { return s.Name == next.Name })]
		isHeldBack := func(s manifest.Service) bool {
			want := full.Service(s.Name)
			return s.ContainerFiles == manifest.DiscardFiles && want != nil && want.ContainerFiles == manifest.KeepFiles
		}
		if !slices.ContainsFunc(next.Services, isHeldBack) {
			return nil
		}
		isChanged := manifest.Hash(next) != manifest.Hash(new(FindDeployed(v, next.Name).Stack))
		next.Services = slices.Clone(next.Services)
		for i, s := range next.Services {
			switch {
			case !isHeldBack(s):
			case isChanged:
				next.Services[i].ContainerFiles = manifest.KeepFiles
			default:
				notices = append(notices, NoticeAt(next, s.Name, "", crashFilesRule,
					"a crash discards the files in its container, until the stack next changes"))
			}
		}
		return notices
	})
}
