package settings

import (
	"bytes"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/bytesize"
	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Parse reads the file at a repository path. formats are the names of the input formats, with the default first.
// The key format exists only if there are several. If there is a fault, the result has no settings.
func Parse(path string, data []byte, formats []string) (*File, []*diag.Fault) {
	empty := &File{Path: path}
	root, fault := yamlfile.Parse(data)
	if fault != nil {
		return empty, []*diag.Fault{yamlfile.BlameInvisible(fault, data)}
	}
	if root == nil {
		return empty, nil
	}
	choices := yamlfile.Choices{}
	if len(formats) > 1 {
		choices["formats"] = formats
	}
	faults := yamlfile.Check(root, reflect.TypeFor[File](), "", choices)
	for i, fault := range faults {
		faults[i] = yamlfile.BlameInvisible(fault, data)
	}
	if len(faults) > 0 {
		return empty, faults
	}
	s := &File{Path: path, root: root}
	if err := root.Decode(s); err != nil {
		faults = append(faults, yamlfile.Explain(err, data))
	}
	if faults = slices.Concat(faults, s.validate(formats[0]), s.checkAutomation()); len(faults) > 0 {
		return empty, faults
	}
	s.readHelmValues()
	s.replacesWatchtower = bytes.Contains(data, []byte(watchtowerComment))
	return s, nil
}

// HasLocation reports whether an entry declares a stack. Otherwise it configures a discovered one.
func (e *Stack) HasLocation() bool { return e.Path != "" || len(e.Files) > 0 || e.Chart != nil }

// validate finds the errors that the struct tags cannot express.
func (s *File) validate(defaultFormat string) (out []*diag.Fault) {
	fail := func(key, format string, args ...any) {
		out = append(out, diag.Faultf(s.Line(key, -1), "settings-value", format, args...))
	}
	firstLines := map[string]int{}
	for i := range s.Stacks {
		out = append(out, s.validateStack(i, defaultFormat, firstLines)...)
	}
	if _, err := extension.ParseWindows(s.Windows); err != nil {
		fail("windows", "%v", err)
	}
	if !isDataRoot(s.DataRoot) {
		fail("dataRoot", badDataRoot, s.DataRoot)
	}
	for _, pattern := range s.Exclude {
		if _, err := path.Match(pattern, "x"); err != nil {
			fail("exclude", "exclude: invalid pattern %q; escape [ and \\ with \\", pattern)
		}
	}
	for _, name := range s.VolumePlugins {
		if name == "local" || !IsStackName(name) {
			fail("volumePlugins", "volumePlugins: invalid name %q; use the name of the plugin's socket without .sock", name)
		}
	}
	validateAllowFrom(s.AllowFrom, func(format string, args ...any) { fail("allowFrom", format, args...) })
	out = append(out, s.validateSelection()...)
	out = append(out, s.validateNodes()...)
	if _, err := bytesize.Parse(s.Defaults.Memory); err != nil {
		fail("defaults", "defaults.memory: %v", err)
	}
	if cpu, err := manifest.ParseCPU(string(s.Defaults.CPUs)); s.Defaults.CPUs != "" && (err != nil || cpu <= 0) {
		fail("defaults", "defaults.cpus is %q; use a number of CPUs such as 0.5", s.Defaults.CPUs)
	}
	if backup := s.Defaults.Backup; backup != nil {
		backup.Validate(func(key, format string, args ...any) { fail("defaults", "defaults.backup."+key+" "+format, args...) })
	}
	return out
}

// validateStack checks one entry. firstLines holds the line of each name so far.
func (s *File) validateStack(i int, defaultFormat string, firstLines map[string]int) (out []*diag.Fault) {
	e, line := &s.Stacks[i], s.Line("stacks", i)
	fail := func(format string, args ...any) {
		out = append(out, diag.Faultf(line, "settings-value", format, args...))
	}
	if e.Name == "" && !e.HasLocation() {
		fail("stacks[%d] does not identify a stack; set name, path or files", i)
		return out
	}
	if e.Format != "" && e.Format != defaultFormat && !e.HasLocation() {
		fail("stacks[%d] has format %s, which is not discovered; set path or files", i, e.Format)
	}
	e.validateKubernetes(defaultFormat, fail)
	validateAllowFrom(e.AllowFrom, fail)
	if e.Name != "" {
		if NormalizeName(e.Name) != e.Name {
			fail("invalid stack name %q; use lowercase letters, digits, - and _, starting with a letter or digit", e.Name)
		}
		if first, ok := firstLines[e.Name]; ok {
			fail("duplicate stack %s, first listed on line %d; merge the entries", e.Name, first)
		}
		firstLines[e.Name] = line
	}
	if !isDataRoot(e.DataRoot) {
		fail(badDataRoot, e.DataRoot)
	}
	if _, err := e.Quota.Parse(); err != nil {
		fail("stacks[%d].%v", i, err)
	}
	if _, err := extension.ParseWindows(e.Windows); err != nil {
		fail("stacks[%d].%v", i, err)
	}
	return append(out, Scope{File: s, Entry: *e, Line: line}.validateStores()...)
}

const badDataRoot = "dataRoot is %q; use an absolute path other than /, without . or .."

// isDataRoot reports whether a value of dataRoot is valid or empty.
func isDataRoot(root string) bool {
	return root == "" || (path.IsAbs(root) && path.Clean(root) == root && root != "/")
}

// Line returns the line of a top-level key, or of an element of its list if index is not negative. It returns 0 if
// the key is absent.
func (s *File) Line(key string, index int) int {
	k, v := yamlfile.Entry(s.root, key)
	if k == nil {
		return 0
	}
	if v = yamlfile.Deref(v); index >= 0 && index < len(v.Content) {
		return v.Content[index].Line
	}
	return k.Line
}

// Excludes reports whether a path, relative to the file, matches a pattern under exclude.
func (s *File) Excludes(dir string) bool {
	return slices.ContainsFunc(s.Exclude, func(pattern string) bool {
		pattern, anywhere := strings.CutPrefix(path.Clean(pattern), "**/") // as in .gitignore
		for rest, more := dir, true; more; _, rest, more = strings.Cut(rest, "/") {
			if ok, _ := path.Match(pattern, rest); ok || !anywhere {
				return ok
			}
		}
		return false
	})
}

// SourceSettings returns the settings that concern the source as a whole.
func (s *File) SourceSettings() manifest.Settings {
	return manifest.Settings{
		PruneOff:     s.Prune.Enabled != nil && !*s.Prune.Enabled,
		PruneBudget:  s.Prune.Budget,
		PruneVolumes: s.Prune.Volumes,
		ChangeBudget: s.ChangeBudget,
	}
}
