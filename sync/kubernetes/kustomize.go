package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/renderer"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file serves Kustomize a file system with the repository, the downloads, and a kustomization on top of them.

const (
	repositoryDir = "/repository"
	topDir        = "/top"
	remotePrefix  = "/remote-"
)

// inRepository returns a repository path as the top kustomization refers to it.
func inRepository(name string) string { return path.Join("..", repositoryDir, name) }

// build is one run of Kustomize.
type build struct {
	*loader
	pos   manifest.Pos
	files map[string][]byte // outside the repository, by absolute path
	read  map[string]string // the text of the repository's files, by absolute path
	// charts holds the release of each file that an item of helmCharts has rendered.
	charts map[string]*release
}

func (l *loader) newBuild(pos manifest.Pos) *build {
	return &build{loader: l, pos: pos, files: map[string][]byte{}, read: map[string]string{}, charts: map[string]*release{}}
}

// run builds a kustomization in topDir.
func (b *build) run(ctx context.Context, top map[string]any) []*object {
	top["buildMetadata"] = []string{"originAnnotations"}
	b.files[topDir+"/kustomization.yaml"] = manifest.Canonical(top)
	problems := len(b.report.Problems)
	res, err := renderer.Run(ctx, renderer.Request{Overlay: topDir}, func(name string) renderer.PathInfo { return b.answer(ctx, name) })
	switch {
	case manifest.HasErrors(b.report.Problems[problems:]): // Kustomize's error is a consequence
		return nil
	case err != nil:
		b.in.SkipCache()
		b.report.Errorf(RuleRender, b.pos, "%v", err)
	case res.Error != "":
		b.report.Errorf(RuleRender, b.pos, "kustomize: %s", shortenKustomizeError(res.Error))
	}
	objects := b.parse([]byte(res.Outputs[""]), origin{pos: b.pos})
	for _, o := range objects {
		b.restoreObject(o)
		var from struct{ Path, ConfiguredIn string }
		if root, _ := yamlfile.Parse([]byte(o.annotation("config.kubernetes.io/origin").str())); root != nil {
			from.Path = cmp.Or(yamlfile.Child(root, "path"), &yaml.Node{}).Value
			from.ConfiguredIn = cmp.Or(yamlfile.Child(root, "configuredIn"), &yaml.Node{}).Value
		}
		name := path.Join(topDir, cmp.Or(from.Path, from.ConfiguredIn))
		if file, ok := strings.CutPrefix(name, repositoryDir+"/"); ok {
			o.pos, o.source = manifest.Pos{File: file}, b.read[name]
		} else if r := b.charts[name]; r != nil {
			o.pos, b.releaseOf[o] = r.pos, r.key()
		}
	}
	return objects
}

// shortenKustomizeError drops the chain of kustomizations that led to the cause, and the invented directories.
func shortenKustomizeError(text string) string {
	const link = "recursed accumulation of path "
	if i := strings.LastIndex(text, link); i >= 0 {
		_, text, _ = strings.Cut(text[i:], "': ")
	}
	text = strings.NewReplacer(".."+repositoryDir+"/", "", repositoryDir+"/", "").Replace(text)
	if strings.Contains(text, "--enable-helm") {
		return "this form of a chart is not supported; list the chart under helmCharts"
	}
	if _, cause, found := strings.Cut(text, "must resolve to a file': "); found { // it first tries a directory as a file
		text = cause
	}
	return fmt.Sprintf("%.1000s", strings.Join(strings.Fields(text), " "))
}

func (b *build) answer(ctx context.Context, name string) renderer.PathInfo {
	file, isInRepository := strings.CutPrefix(name+"/", repositoryDir+"/")
	file = path.Clean(file)
	data, isFile := b.files[name]
	switch {
	case isInRepository:
		info, err := b.in.Tree.Stat(file)
		if err == nil && !info.IsDir() {
			data, err = b.in.Tree.Read(file)
		}
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return renderer.PathInfo{Missing: true}
		case err != nil:
			b.report.Unreadable(file, err, b.pos)
			return renderer.PathInfo{Error: err.Error()}
		case info.IsDir():
			return renderer.PathInfo{IsDir: true}
		}
		b.read[name], data = string(data), b.in.Values.Decrypt(file, data)
	case !isFile:
		for other := range b.files {
			if strings.HasPrefix(other, name+"/") {
				return renderer.PathInfo{IsDir: true}
			}
		}
		return renderer.PathInfo{Missing: true}
	}
	if isKustomization(name) {
		data = b.inflateCharts(ctx, name, b.localize(ctx, name, data))
	}
	return renderer.PathInfo{Data: []byte(b.tokenize(string(data), nil))}
}

// localize downloads the remote resources of a kustomization and refers to the copies. It refuses paths that leave the
// repository.
func (b *build) localize(ctx context.Context, name string, data []byte) []byte {
	root, _ := yamlfile.Parse(data) // Kustomize reports a fault
	file, isInRepository := strings.CutPrefix(name, repositoryDir+"/")
	isChanged := false
	for _, key := range []string{"resources", "bases", "components"} {
		for _, item := range yamlfile.Items(yamlfile.Child(root, key)) {
			pos := b.pos
			if isInRepository {
				pos = manifest.Pos{File: file, Line: item.Line}
			}
			remote, subpath, isRemote := parseRemote(item.Value)
			top, rel, _ := strings.Cut(name[1:], "/")
			if !isRemote {
				if "/"+top != topDir && (path.IsAbs(item.Value) || !checkout.IsInside(path.Join(path.Dir(rel), item.Value))) {
					b.report.Errorf("path-outside", pos, "%s is outside the repository; commit it, or use its Git URL", item.Value)
				}
				continue
			}
			dir := remotePrefix + manifest.Hash(remote)[:12]
			remote.Paths = []string{subpath}
			for rel, content := range b.fetch(ctx, remote, pos) {
				b.files[path.Join(dir, cmp.Or(rel, subpath))] = content
			}
			item.Value, isChanged = path.Join(strings.Repeat("../", strings.Count(name, "/")-1), dir, subpath), true
		}
	}
	if !isChanged {
		return data
	}
	return manifest.Canonical(node{value: root}.toValue())
}

var (
	remoteURL = regexp.MustCompile(`^(git::)?([a-z]+://|git@|github\.com[/:])`)
	// forgeRepository is how Kustomize splits a URL that has neither // nor .git.
	forgeRepository = regexp.MustCompile(`^([a-z]+://[^/]+/[^/]+/[^/]+)/?(.*)$`)
)

// parseRemote recognizes the URL of a remote resource, and returns the path within the download.
func parseRemote(text string) (r render.Remote, subpath string, ok bool) {
	if !remoteURL.MatchString(text) {
		return r, "", false
	}
	address, query, _ := strings.Cut(strings.TrimPrefix(text, "git::"), "?")
	if strings.HasPrefix(address, "github.com") {
		address = "https://" + strings.Replace(address, ":", "/", 1)
	}
	options, _ := url.ParseQuery(query) // what it cannot parse selects no ref
	r = render.Remote{Kind: render.RemoteGit, URL: address, Version: cmp.Or(options.Get("ref"), options.Get("version"))}
	_, afterScheme, _ := strings.Cut(address, "://")
	if _, rest, found := strings.Cut(afterScheme, "//"); found {
		r.URL, subpath = strings.TrimSuffix(address, "//"+rest), rest
	} else if before, rest, found := strings.Cut(address, ".git/"); found {
		r.URL, subpath = before+".git", rest
	} else if isManifest(address) {
		return render.Remote{Kind: render.RemoteFile, URL: text}, "file.yaml", true
	} else if m := forgeRepository.FindStringSubmatch(address); m != nil {
		r.URL, subpath = m[1], m[2]
	}
	return r, path.Join("/", subpath)[1:], true
}
