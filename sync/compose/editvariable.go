package compose

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/envfile"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/sops"
	"github.com/gitopsd/gitopsd/sync/plain"
	"github.com/gitopsd/gitopsd/sync/render"
)

// variableVersion splits an image whose last variable holds its tag, a part of the tag, or the whole
// reference: the text before it, its name, its operator, its default, and the text after it.
var variableVersion = regexp.MustCompile(`^(.*)\$(?:\{(\w+)(?:(:?[-?])([^${}]*))?\}|(\w+))([^${}/]*)$`)

// updateVariable sets the version (":TAG" or ":TAG@DIGEST") of an image that has a variable in its tag. The tag
// goes to the committed env file that sets the variable, or else to its default. The digest goes after the
// variable, which other images may share.
func (e *Editor) updateVariable(stack string, d *definition, old *yaml.Node, version string) error {
	_, _, c := settings.FindContainer(e.Bundle, stack, d.service)
	refuse := func(why string) error {
		return fmt.Errorf("%s:%d: the image of %s comes from a variable that %s; write the tag in a committed .env "+
			"or here, or exclude the service", d.file, old.Line, d.service, why)
	}
	m := variableVersion.FindStringSubmatch(old.Value)
	if m == nil || c == nil {
		return refuse("cannot be edited")
	}
	before, name, operator, fallback := m[1], cmp.Or(m[2], m[5]), m[3], m[4]
	after, _, _ := strings.Cut(m[6], "@")
	current, _, _ := strings.Cut(strings.TrimPrefix(c.Image, settings.ImageRepository(c.Image)), "@")
	tag, digest, hasDigest := strings.Cut(version, "@")
	// replace returns the variable's new value, given the one that must have produced the current tag.
	replace := func(value string) (next string, ok bool) {
		value, _, hadDigest := strings.Cut(value, "@")
		head, endsWithTag := strings.CutSuffix(before+value+after, current)
		next, hasPrefix := strings.CutPrefix(head+tag, before)
		next, hasSuffix := strings.CutSuffix(next, after)
		if hadDigest && hasDigest {
			next, hasDigest = next+"@"+digest, false
		}
		return next, endsWithTag && hasPrefix && hasSuffix && !strings.ContainsAny(value, "$")
	}
	written := strings.TrimSuffix(old.Value, m[6])
	switch isSet, err := e.setInEnvFile(stack, name, replace); {
	case errors.Is(err, errOtherValue) && tag == current: // only the digest changes
	case errors.Is(err, errOtherValue):
		return refuse("does not hold the running tag in its env file")
	case err != nil:
		return err
	case !isSet && tag != current:
		next, ok := replace(fallback)
		if !ok || !strings.HasSuffix(operator, "-") {
			return refuse("is not set in Git")
		}
		written = before + "${" + name + operator + next + "}"
	}
	written += after
	if hasDigest {
		written += "@" + digest
	}
	return e.write(d, written, "image")
}

var errOtherValue = errors.New("the variable has another value")

// setInEnvFile changes the last assignment of a variable in a stack's env files, if there is one.
func (e *Editor) setInEnvFile(stack, name string, replace func(string) (string, bool)) (isSet bool, err error) {
	line := regexp.MustCompile(`(?m)^[ \t]*(?:export[ \t]+)?` + name + `[ \t]*[=:][ \t]*["']?([^\s"'#]*)`)
	last := func(data []byte) (start, end int, exists bool) {
		all := line.FindAllSubmatchIndex(data, -1)
		if len(all) == 0 {
			return 0, 0, false
		}
		return all[len(all)-1][2], all[len(all)-1][3], true
	}
	for _, file := range slices.Backward(e.Bundle.Automation.EnvFiles[stack]) {
		original, err := fs.ReadFile(e.Tree, file) // rendering has limited its size
		if !bytes.HasSuffix(original, plain.Text(original)) && envfile.LineOf(original, name) > 0 {
			return false, fmt.Errorf("%s: a file in UTF-16 cannot be edited; save it as UTF-8", file)
		}
		start, end, exists := last(original)
		if err != nil || !exists || start == end {
			continue
		}
		was := string(original[start:end])
		next, ok := replace(was)
		if !ok || sops.HasCiphertext(original) { // an edit would invalidate the MAC
			return false, errOtherValue
		}
		data, isChanged := e.Changed[file]
		if !isChanged {
			data = original
		}
		start, end, _ = last(data)
		switch now := string(data[start:end]); {
		case next == was || next == now:
		case now != was:
			return false, fmt.Errorf("%s: %s would be both %s and %s; give each image its own variable", file, name, now, next)
		default:
			e.record(file, slices.Concat(data[:start], []byte(next), data[end:]))
		}
		return true, nil
	}
	return false, nil
}

// envFilesOf returns the repository paths of the env files that a stack is interpolated with.
func envFilesOf(p render.Plan) (files []string) {
	for _, name := range p.Entry.EnvFiles {
		files = append(files, inDirectory(p.Dir, name))
	}
	if len(files) == 0 {
		return []string{path.Join(p.Dir, ".env")}
	}
	return files
}
