package compose

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/distribution/reference"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the images that a Dockerfile reads, for policy to review. BuildKit is denied all
// other images, so a construct that is misread here fails the build instead of evading the review.

const maxBaseImages = 64

var (
	parserDirective = regexp.MustCompile(`^\s*#\s*([a-zA-Z]+)\s*=\s*(.+?)\s*$`)
	// stableFrontend matches the syntax directives that BuildKit's built-in frontend satisfies.
	stableFrontend = regexp.MustCompile(`^(docker\.io/)?docker/dockerfile(:(latest|1[.\d]*))?(@sha256:\w+)?$`)
	heredocWord    = regexp.MustCompile(`^\d*<<-?["']?([^<"']+)["']?$`)
	shellWord      = regexp.MustCompile(`(?:"(?:\\.|[^"\\])*"|'[^']*'|\S)+`)
	fromFlag       = regexp.MustCompile(`(?i)^--(?:mount=(?:.*,)?)?from=([^,]+)`)
	unquote        = strings.NewReplacer(`"`, "", "'", "")
)

type dockerfile struct {
	text         string // without a syntax directive for the stable frontend
	frontend     string
	instructions []instruction
}

type instruction struct {
	line  int
	name  string // upper case
	words []string
}

type dockerfileError struct {
	line    int
	message string
}

func (e *dockerfileError) Error() string { return e.message }

func parseDockerfile(text string) dockerfile {
	var d dockerfile
	lines, escape := strings.Split(strings.TrimPrefix(text, "\ufeff"), "\n"), `\`
	builtin, end := -1, 0
	for ; end < len(lines) && parserDirective.MatchString(lines[end]); end++ {
		m := parserDirective.FindStringSubmatch(lines[end])
		switch key := strings.ToLower(m[1]); {
		case key == "escape":
			escape = m[2]
		case key == "syntax" && stableFrontend.MatchString(m[2]):
			builtin = end
		case key == "syntax":
			d.frontend = m[2]
		}
	}
	if builtin >= 0 { // a comment after the other directives preserves the line numbers
		lines = slices.Delete(slices.Insert(lines, end, "#"), builtin, builtin+1)
	}
	d.text, d.instructions = strings.Join(lines, "\n"), splitInstructions(lines, escape)
	return d
}

func splitInstructions(lines []string, escape string) (out []instruction) {
	var joined strings.Builder
	var heredocs []string
	first := 0
	for i, line := range lines {
		trimmed := strings.TrimSpace(line)
		if len(heredocs) > 0 && trimmed == heredocs[0] {
			heredocs = heredocs[1:]
			continue
		}
		if len(heredocs) > 0 || trimmed == "" || trimmed[0] == '#' {
			continue
		}
		first = cmp.Or(first, i+1)
		line, continues := strings.CutSuffix(strings.TrimRight(line, " \t\r"), escape)
		if joined.WriteString(line); continues {
			continue
		}
		words := shellWord.FindAllString(joined.String(), -1)
		for _, word := range words {
			if m := heredocWord.FindStringSubmatch(word); m != nil {
				heredocs = append(heredocs, m[1])
			}
		}
		out = append(out, instruction{first, strings.ToUpper(words[0]), words[1:]})
		joined.Reset()
		first = 0
	}
	return out
}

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
func (d *dockerfile) stages(buildArgs map[string]string, arch string) (out []buildStage) {
	args := map[string]string{}
	for _, side := range []string{"BUILD", "TARGET"} {
		args[side+"OS"], args[side+"ARCH"], args[side+"PLATFORM"] = "linux", arch, "linux/"+arch
	}
	expand := func(word string) string {
		text, err := newVariables(args).expand(unquote.Replace(word), manifest.Pos{})
		if err != nil {
			return word // reported as an invalid reference if it is needed
		}
		return text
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
					args[name] = shortenArg(expand(fallback))
				}
			}
		case in.name == "FROM":
			stage := buildStage{inputs: []stageInput{{shortenArg(expand(in.words[flags])), in.line}}}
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

// baseImages returns the images that the build's target needs on any of the architectures.
func (d *dockerfile) baseImages(b *manifest.Build, archs []string) ([]string, *dockerfileError) {
	f := imageFinder{contexts: b.Contexts, images: map[string]bool{}}
	if d.frontend != "" {
		f.add(stageInput{d.frontend, 1})
	}
	for _, arch := range archs {
		f.stages, f.byName = d.stages(b.Args, arch), map[string]int{}
		if len(f.stages) == 0 && d.frontend != "" {
			break // another language
		}
		if len(f.stages) == 0 {
			return nil, &dockerfileError{message: "the Dockerfile has no FROM instruction; add one"}
		}
		for i, stage := range f.stages {
			f.byName[stage.name], f.byName[strconv.Itoa(i)] = i, i
		}
		f.byName[""] = len(f.stages) - 1
		target, ok := f.byName[strings.ToLower(b.Target)]
		if !ok {
			return nil, &dockerfileError{message: fmt.Sprintf("there is no stage %q; correct build.target", b.Target)}
		}
		f.visit(target)
	}
	if len(f.images) > maxBaseImages {
		return nil, &dockerfileError{
			message: fmt.Sprintf("the build reads more than %d images; split it", maxBaseImages),
		}
	}
	return slices.Sorted(maps.Keys(f.images)), f.err
}

type imageFinder struct {
	contexts map[string]manifest.BuildContext
	stages   []buildStage
	byName   map[string]int
	images   map[string]bool
	err      *dockerfileError
}

func (f *imageFinder) visit(at int) {
	stage := &f.stages[at]
	if stage.visited || f.addContext(stage.name) {
		return
	}
	stage.visited = true
	for i, input := range stage.inputs {
		other, isStage := f.byName[strings.ToLower(input.name)]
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
	if err != nil {
		f.err = cmp.Or(f.err, &dockerfileError{input.line, "invalid image reference; check that its variables are " +
			"set under build.args and have the form $NAME, ${NAME:-default} or ${NAME:+value}"})
	} else if !f.addContext(strings.TrimSuffix(reference.FamiliarString(named), ":latest")) {
		f.images[reference.TagNameOnly(named).String()] = true
	}
}
