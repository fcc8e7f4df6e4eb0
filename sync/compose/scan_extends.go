package compose

import (
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxExtendsDepth limits the length of a chain of extends.
const maxExtendsDepth = 50

// followExtends reads the files that services extend.
func (s *scanner) followExtends(u *unit) {
	for _, kv := range u.services() {
		n := yamlfile.Child(kv[1], "extends")
		if n == nil {
			continue
		}
		if n.Kind == yaml.ScalarNode {
			u.extends[kv[0].Value] = extendsRef{unit: u, service: u.text(n)}
			continue
		}
		ref := yamlfile.Child(n, "service")
		if ref == nil {
			continue // the schema check reports it
		}
		file := yamlfile.Child(n, "file")
		if file == nil {
			u.extends[kv[0].Value] = extendsRef{unit: u, service: u.text(ref)}
			continue
		}
		if u.lacksVariable(file) {
			continue
		}
		if remotePath.MatchString(u.text(file)) {
			s.Add(manifest.Error, "include-remote", u.pos(file), kv[0].Value,
				"extends: remote file %s is not supported; copy it into the repository", u.text(file))
			continue
		}
		before := len(s.Problems)
		s.confine(u, kv[0].Value, "extends.file", file)
		if len(s.Problems) > before {
			continue
		}
		name := path.Join(u.base, u.text(file))
		other := u // a file may extend its own services by name
		if name != u.file {
			s.reads[name] = true
			if s.Tree.IsAbsent(name) { // checkExtends reports that if the service is used
				u.absent[kv[0].Value] = file
				continue
			}
			// Files may refer to each other. checkExtends finds the cycles of services.
			other = s.visit(name, path.Dir(name), u.vars, nil, u.pos(file))
		}
		u.extends[kv[0].Value] = extendsRef{unit: other, service: u.text(ref)}
	}
}

// checkExtends follows the chain of each service to its end, and marks what the stack uses.
func (s *scanner) checkExtends(u *unit) {
	u.isWhole = true
	for _, kv := range u.services() {
		at, name := u, kv[0].Value
		seen := []string{}
		for {
			at.extended[name] = true
			if file := at.absent[name]; file != nil {
				missing := path.Join(at.base, at.text(file))
				s.visit(missing, path.Dir(missing), at.vars, nil, at.pos(file))
			}
			ext, ok := at.extends[name]
			if !ok || ext.unit == nil {
				break
			}
			step := at.file + ":" + name
			pos := at.pos(yamlfile.Child(at.service(name), "extends"))
			if slices.Contains(seen, step) {
				s.Add(manifest.Error, "extends-circle", pos, name,
					"extends cycle: %s; remove one extends", strings.Join(append(seen, step), " -> "))
				break
			}
			if seen = append(seen, step); len(seen) > maxExtendsDepth {
				s.Stop(u.pos(kv[0]), "the extends chain is longer than %d services; shorten it", maxExtendsDepth)
				return
			}
			base := ext.unit.findService(ext.service)
			if base == nil {
				s.Add(manifest.Error, "extends-missing", pos, name,
					"extends: service %q not found in %s; correct the name or the file", ext.service, ext.unit.file)
				break
			}
			copied := base.weigh(base.service(ext.service))
			if base != at { // compose-go copies the whole file, which is cheap compared with loading it
				copied.Bytes += base.weigh(base.root).Values
			}
			at, name = base, ext.service
			if !s.countPorts(pos, kv[0].Value, at.ports[name]) || !s.Charge(copied, pos) {
				return
			}
		}
	}
	for _, inc := range u.includes {
		s.checkExtends(inc)
	}
}
