package compose

import (
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/schema"
	"github.com/compose-spec/compose-go/v2/tree"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// document implements [extension.Document] for a merged project.
type document struct {
	*scanner
	project *types.Project
}

func (d document) LookupService(name string) (extension.ServiceInfo, bool) {
	in, ok := d.project.Services[name]
	_, isDisabled := d.project.DisabledServices[name]
	info := extension.ServiceInfo{
		IsDisabled: isDisabled, Expose: in.Expose,
		HasRestartPolicy: in.Restart != "" || (in.Deploy != nil && in.Deploy.RestartPolicy != nil),
	}
	if strings.Contains(in.NetworkMode, ":") {
		info.SharedNetwork = in.NetworkMode
	}
	return info, ok || isDisabled
}

func (d document) LookupSecret(key string) (string, bool) {
	switch declared, ok := d.project.Secrets[key]; {
	case !ok:
		return "", false
	case bool(declared.External):
		return declared.Name, true
	}
	return d.project.Name + "/" + key, true
}

// extensionPaths are the paths where x-gitops is read.
var extensionPaths = []tree.Path{"", "services.*", "services.*.volumes.[]", "volumes.*"}

// checkExtensions reports x-gitops in places where nothing reads it. The schema allows x- keys almost everywhere.
func (s *scanner) checkExtensions(u *unit, n *yaml.Node, at ...string) {
	n = yamlfile.Deref(n)
	if n.Tag == "!reset" || s.Stopped() {
		return
	}
	if n.Kind == yaml.SequenceNode {
		for _, e := range n.Content {
			s.checkExtensions(u, e, append(at, tree.PathMatchList)...)
		}
	}
	hasNames := sync.OnceValue(func() bool { return takesNames(at) })
	for _, kv := range yamlfile.Pairs(n) {
		key := kv[0].Value
		switch {
		case !strings.HasPrefix(key, "x-") || hasNames():
			s.checkExtensions(u, kv[1], append(at, key)...)
		case key != extension.Key && diag.Nearest(key, []string{extension.Key}) != "":
			s.Errorf("extension", u.pos(kv[0]), "unknown extension %s; did you mean %s?", key, extension.Key)
		case key == extension.Key && !slices.ContainsFunc(extensionPaths, pathOf(at).Matches):
			service, where := "", at
			if at[0] == "services" {
				service, where = at[1], at[2:]
			}
			where = slices.DeleteFunc(slices.Clone(where), func(p string) bool { return p == tree.PathMatchList })
			s.Add(manifest.Error, "extension", u.pos(kv[0]), service,
				"%s is not allowed under %s; move it to a service, a long-syntax mount, "+
					"a top-level volume or the top level",
				key, strings.Join(where, "."))
		}
	}
}

func pathOf(at []string) tree.Path {
	var p tree.Path
	for _, part := range at {
		p = p.Next(part)
	}
	return p
}

// takesNames reports whether the keys below a path are names that the user chooses, such as labels.
func takesNames(at []string) bool {
	return slices.ContainsFunc(schema.AttributePaths(), pathOf(at).Next(tree.PathMatchAll).Matches)
}
