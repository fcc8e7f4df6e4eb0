package dockerfile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/distribution/reference"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const maxBaseImages = 64

// stageInput is an operand of FROM or --from.
type stageInput struct {
	name string
	line int
}

type buildStage struct {
	name    string
	inputs  []stageInput // the base comes first
	visited bool
}

// stages lists the stages as they are on one architecture.
func (d *File) stages(buildArgs map[string]string, arch, target string) (out []buildStage) {
	args := map[string]string{"TARGETSTAGE": target}
	for _, side := range []string{"BUILD", "TARGET"} {
		args[side+"OS"], args[side+"PLATFORM"] = "linux", "linux/"+arch
		args[side+"ARCH"], args[side+"VARIANT"], _ = strings.Cut(arch, "/")
	}
	for _, in := range d.instructions {
		flags := slices.IndexFunc(in.words, func(w string) bool { return !strings.HasPrefix(w, "--") })
		switch {
		case flags < 0:
		case in.name == "ARG" && len(out) == 0:
			for _, word := range in.words {
				name, fallback, hasFallback := strings.Cut(word, "=")
				if value, given := buildArgs[name]; given {
					args[name] = value
				} else if hasFallback {
					args[name] = expand(fallback, args)
				}
			}
		case in.name == "FROM":
			stage := buildStage{inputs: []stageInput{{expand(in.words[flags], args), in.line}}}
			if len(in.words) == flags+3 {
				stage.name = strings.ToLower(in.words[flags+2])
			}
			out = append(out, stage)
		case len(out) > 0:
			for _, flag := range in.words[:flags] {
				if m := fromFlag.FindStringSubmatch(unquote.Replace(flag)); m != nil {
					out[len(out)-1].inputs = append(out[len(out)-1].inputs, stageInput{m[1], in.line})
				}
			}
		}
	}
	return out
}

// shortenArg bounds nested expansion. No image reference is that long.
func shortenArg(value string) string { return strings.Clone(value[:min(len(value), 1024)]) }

// BaseImages returns the images that the build's target needs on any of the architectures.
func (d *File) BaseImages(b *manifest.Build, archs []string) ([]string, *Error) {
	f := imageFinder{contexts: b.Contexts, images: map[string]bool{}, isForeign: d.frontend != ""}
	if d.frontend != "" {
		f.add(stageInput{d.frontend, 1})
	}
	for _, arch := range archs {
		f.stages, f.byName = d.stages(b.Args, arch, b.Target), map[string]int{}
		if n := len(f.stages); n > 0 && b.Target == "" {
			f.stages = d.stages(b.Args, arch, cmp.Or(f.stages[n-1].name, "default"))
		}
		if len(f.stages) == 0 && d.frontend != "" {
			break // another language
		}
		if len(f.stages) == 0 {
			return nil, &Error{message: "the Dockerfile has no FROM instruction; add one"}
		}
		for i, stage := range f.stages {
			f.byName[stage.name], f.byName[strconv.Itoa(i)] = i, i
		}
		f.byName[""] = len(f.stages) - 1
		target, ok := f.byName[strings.ToLower(b.Target)]
		if !ok {
			return nil, &Error{message: fmt.Sprintf("there is no stage %q; correct build.target", b.Target)}
		}
		f.visit(target)
	}
	if len(f.images) > maxBaseImages {
		return nil, &Error{
			message: fmt.Sprintf("the build reads more than %d images; split it", maxBaseImages),
		}
	}
	return slices.Sorted(maps.Keys(f.images)), f.err
}

type imageFinder struct {
	contexts  map[string]manifest.BuildContext
	stages    []buildStage
	byName    map[string]int
	images    map[string]bool
	err       *Error
	isForeign bool // another frontend reads the file
}

func (f *imageFinder) visit(at int) {
	stage := &f.stages[at]
	if stage.visited || f.addContext(stage.name) {
		return
	}
	stage.visited = true
	for i, input := range stage.inputs {
		other, isStage := f.byName[strings.ToLower(input.name)]
		for k := 0; i == 0 && k < at; k++ { // a name may be repeated, and FROM sees the latest stage before it
			if f.stages[k].name != "" && f.stages[k].name == strings.ToLower(input.name) {
				other = k
			}
		}
		if isVisible := i > 0 || other < at; isStage && isVisible {
			f.visit(other)
		} else {
			f.add(input)
		}
	}
}

// addContext reports whether an additional context replaces a stage or image.
func (f *imageFinder) addContext(name string) bool {
	context, ok := f.contexts[name]
	if context.Image != "" {
		f.images[context.Image] = true
	}
	return ok
}

func (f *imageFinder) add(input stageInput) {
	if input.name == "scratch" || f.addContext(input.name) {
		return
	}
	named, err := reference.ParseNormalizedNamed(input.name)
	switch {
	case err != nil && (f.isForeign || strings.ContainsAny(input.name, `$\`)): // BuildKit has the verdict
	case err != nil:
		f.err = cmp.Or(f.err, &Error{input.line, "invalid image reference; check that its variables are set under build.args"})
	case !f.addContext(strings.TrimSuffix(reference.FamiliarString(named), ":latest")):
		f.images[reference.TagNameOnly(named).String()] = true
	}
}
