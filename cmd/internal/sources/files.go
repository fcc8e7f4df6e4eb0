package sources

import (
	"context"
	"errors"
	"path"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	maxListedFiles = 500
	maxShownFile   = 256 << 10 // bytes
)

// stackFiles names what may be shown of a stack. The rest of its directory may hold secrets, or belong to other stacks.
type stackFiles struct {
	commit   string
	defining []string
	mounted  []string // files and directories
	secrets  [][]byte // the values of the secrets in the commit, shared with the render cache
}

// filesOf returns the files of each stack in a rendering. Of a broken stack, only the defining ones are known.
func filesOf(b *manifest.Bundle) map[string]stackFiles {
	all := make(map[string]stackFiles, len(b.Found))
	for _, found := range b.Found {
		all[found.Name] = stackFiles{commit: b.Revision.Commit, defining: found.Files}
	}
	var secrets [][]byte
	for i := range b.Stacks {
		for _, value := range b.Stacks[i].SecretValues {
			secrets = append(secrets, value)
		}
	}
	for i := range b.Stacks {
		stack := &b.Stacks[i]
		files := all[stack.Name]
		files.mounted, files.secrets = mountedPaths(stack), secrets
		all[stack.Name] = files
	}
	return all
}

func mountedPaths(stack *manifest.Stack) (paths []string) {
	if stack.Format != "" { // only in Compose is the source of a mount a path in the repository
		return nil
	}
	for i := range stack.Services {
		for k := range stack.Services[i].Containers {
			for _, m := range stack.Services[i].Containers[k].Mounts {
				if m.Kind == manifest.MountContent && m.Source != "" {
					paths = append(paths, path.Join(stack.Dir, m.Source))
				}
			}
		}
	}
	return paths
}

// FilesRoute serves [api.GetStackFiles] from the leader's copy of the repository.
func (s *Sources) FilesRoute(host feature.Host) api.Route {
	serve := func(ctx context.Context, q api.StackFileQuery, source state.Source, _ api.StackHistory) (api.StackFiles, error) {
		files, err := s.readFiles(ctx, source, q)
		if files.File.Path != "" {
			addLinks(&files, &source, linksOf(host, source))
		}
		return files, err
	}
	return leaderRoute(host, api.GetStackFiles, func(q api.StackFileQuery) string { return q.Stack }, serve)
}

// addLinks offers no editor for a tag, nor for a withheld file: an edit would break an encrypted one.
func addLinks(files *api.StackFiles, source *state.Source, links forge.Links) {
	files.File.URL = links.File(files.Commit, files.File.Path, 0)
	if followsBranch := source.Tag == "" && source.Seen.Ref != ""; followsBranch && files.File.Withheld == "" {
		files.File.EditURL = links.Editor(source.Seen.Ref, files.File.Path)
	}
}

func (s *Sources) readFiles(
	ctx context.Context, source state.Source, q api.StackFileQuery,
) (out api.StackFiles, err error) {
	s.mu.Lock()
	known, ok := s.files[source.Name][q.Stack]
	s.mu.Unlock()
	if !ok {
		return out, nil
	}
	var files []git.File
	for _, paths := range [][]string{known.defining, known.mounted} {
		found, err := s.store.ListFiles(ctx, fetchedSpec(source), known.commit, paths, maxListedFiles+1)
		if err != nil {
			return out, err
		}
		files = append(files, slices.DeleteFunc(found, func(f git.File) bool { return slices.Contains(files, f) })...)
	}
	out.Commit, out.Truncated = known.commit, len(files) > maxListedFiles
	for _, f := range files[:min(len(files), maxListedFiles)] {
		out.Paths = append(out.Paths, f.Path)
	}
	at := slices.IndexFunc(out.Paths, func(p string) bool { return q.Path == "" || p == q.Path })
	if at < 0 && q.Path != "" {
		return api.StackFiles{}, api.NotFoundf("file", q.Path, out.Paths)
	} else if at < 0 {
		return out, nil
	}
	name := out.Paths[at]
	data, err := s.store.ReadFile(ctx, fetchedSpec(source), files[at], maxShownFile)
	switch {
	case errors.Is(err, git.TooLarge):
		out.File = api.StackFile{Path: name, Withheld: api.WithheldLarge}
	case err != nil:
		return api.StackFiles{}, err
	case slices.ContainsFunc(known.secrets, func(value []byte) bool { return slices.Equal(value, data) }):
		out.File = api.StackFile{Path: name, Withheld: api.WithheldSecret}
	default:
		out.File = api.MaskFile(name, data)
	}
	return out, nil
}
