package dockerfile

import (
	"encoding/json"
	"path"
	"slices"
	"strings"

	"github.com/moby/patternmatcher"
)

// MayRead reports whether an instruction can copy or mount a file of a build context. context is the name of an
// additional one, or empty. What the text leaves open, such as a variable in a path, counts as a read.
func (d *File) MayRead(context, file string) bool {
	return d.frontend != "" || slices.ContainsFunc(d.instructions, func(in instruction) bool {
		return slices.ContainsFunc(in.sources(), func(s source) bool { return s.includes(context, file) })
	})
}

// source is a path or pattern that an instruction reads from a context, stage or image.
type source struct{ from, pattern string }

func (s source) includes(context, file string) bool {
	mayBeNamed := context != "" && strings.Contains(s.from, "$")
	if !strings.EqualFold(s.from, context) && !mayBeNamed {
		return false
	}
	pattern := strings.TrimPrefix(path.Clean("/"+s.pattern), "/")
	if pattern == "" || strings.ContainsAny(pattern, `$\!`) {
		return true
	}
	isMatch, err := patternmatcher.MatchesOrParentMatches(file, []string{pattern})
	return isMatch || err != nil
}

func (in instruction) sources() (out []source) {
	flags := slices.IndexFunc(in.words, func(w string) bool { return !strings.HasPrefix(w, "--") })
	if flags < 0 {
		return nil
	}
	switch in.name {
	case "FROM": // a context can be the base of a stage
		return []source{{from: in.words[flags]}}
	case "ONBUILD":
		return instruction{name: strings.ToUpper(in.words[0]), words: in.words[1:]}.sources()
	case "RUN":
		return bindSources(in.words[:flags])
	case "COPY", "ADD":
		from := ""
		for _, flag := range in.words[:flags] {
			if m := fromFlag.FindStringSubmatch(unquote.Replace(flag)); m != nil {
				from = m[1]
			}
		}
		var paths []string
		if json.Unmarshal([]byte(strings.Join(in.words[flags:], " ")), &paths) != nil || len(paths) == 0 {
			paths = in.words[flags:]
		}
		for _, name := range paths[:len(paths)-1] {
			out = append(out, source{from, unquote.Replace(name)})
		}
	}
	return out
}

// bindSources returns what the --mount flags of a RUN instruction bind.
func bindSources(flags []string) (out []source) {
	for _, flag := range flags {
		list, isMount := strings.CutPrefix(unquote.Replace(flag), "--mount=")
		options := map[string]string{}
		for option := range strings.SplitSeq(list, ",") {
			key, value, _ := strings.Cut(option, "=")
			options[strings.ToLower(key)] = value
		}
		if isMount && !slices.Contains([]string{"cache", "tmpfs", "secret", "ssh"}, options["type"]) {
			out = append(out, source{options["from"], options["source"] + options["src"]})
		}
	}
	return out
}
