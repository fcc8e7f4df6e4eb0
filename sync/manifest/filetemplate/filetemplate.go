// Package filetemplate renders the templates of tasks. They are Go templates with a part of consul-template's
// functions. A template reads only the [Data] that it is given, and its steps and its text are limited.
package filetemplate

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/template"
	"text/template/parse"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Limits of one template.
const (
	MaxText   = 64 << 10
	MaxOutput = 1 << 20
	maxSteps  = 1_000_000 // actions that loops repeat
	maxWork   = 16 << 20  // bytes that functions read and return
)

// Instance is one task of a service.
type Instance struct {
	Name, ID, Node, Address string
	Port                    int
}

// Data is what a template reads besides its own fields.
type Data struct {
	Env      map[string]string
	Services map[string][]Instance
	// IsTrial is set if the values only stand in for real ones, so that they cannot be decoded.
	IsTrial bool
}

// References are the names that a template uses. Each list is sorted.
type References struct {
	Services, Secrets []string
	Variables         []string
	Required          []string // the variables without a default
	Sealed            []string // the placeholders in its actions, which would stand in for their values
}

// Scan checks the syntax of a template, and returns what it refers to.
func Scan(t manifest.FileTemplate) (References, error) {
	_, refs, err := (&run{FileTemplate: t}).parse()
	return refs, err
}

// Render returns the output of a template.
func Render(t manifest.FileTemplate, data Data) (string, error) {
	r := &run{FileTemplate: t, Data: data}
	parsed, _, err := r.parse()
	if err == nil {
		err = parsed.Execute(r, nil)
	}
	return r.out.String(), tidy(err)
}

// run is one rendering.
type run struct {
	manifest.FileTemplate
	Data
	out         strings.Builder
	steps, work int
}

func (r *run) Write(p []byte) (int, error) {
	if r.out.Len()+len(p) > MaxOutput {
		return 0, fmt.Errorf("the output exceeds %s", manifest.Bytes(MaxOutput))
	}
	return r.out.Write(p)
}

// tidy turns "template: t:3:14: executing..." into "line 3: ...".
func tidy(err error) error {
	if err == nil {
		return nil
	}
	rest, isLocated := strings.CutPrefix(err.Error(), "template: t:")
	if !isLocated {
		return err
	}
	place, text, _ := strings.Cut(rest, " ")
	line, _, _ := strings.Cut(place, ":")
	if _, cause, isLimit := strings.Cut(text, "error calling step: "); isLimit {
		return errors.New(cause)
	}
	return fmt.Errorf("line %s: %s", line, strings.TrimPrefix(text, `executing "t" `))
}

func (r *run) parse() (*template.Template, References, error) {
	if len(r.Text) > MaxText {
		return nil, References{}, fmt.Errorf("it has more than %s; mount its static parts as files", manifest.Bytes(MaxText))
	}
	t, err := template.New("t").Delims(r.Delimiters[0], r.Delimiters[1]).Option("missingkey=error").
		Funcs(r.functions()).Parse(r.Text)
	if err != nil {
		return nil, References{}, tidy(err)
	}
	var s scanner
	if t.Tree != nil {
		s.walk(t.Root)
	}
	for _, list := range []*[]string{&s.Services, &s.Secrets, &s.Variables, &s.Required, &s.Sealed} {
		slices.Sort(*list)
		*list = slices.Compact(*list)
	}
	return t, s.References, s.err
}

// scanner collects references, and makes each loop count its steps.
type scanner struct {
	References
	nodes int
	err   error
}

func (s *scanner) walk(node parse.Node) {
	s.nodes++
	switch n := node.(type) {
	case *parse.ListNode:
		for i := 0; n != nil && i < len(n.Nodes); i++ {
			s.walk(n.Nodes[i])
		}
	case *parse.ActionNode:
		s.walk(n.Pipe)
	case *parse.StringNode:
		s.Sealed = append(s.Sealed, manifest.Placeholders(n.Text)...)
	case *parse.ChainNode:
		s.walk(n.Node)
	case *parse.IfNode:
		s.walkBranch(&n.BranchNode)
	case *parse.WithNode:
		s.walkBranch(&n.BranchNode)
	case *parse.RangeNode:
		before := s.nodes
		s.walkBranch(&n.BranchNode)
		count := template.Must(template.New("t").Funcs(template.FuncMap{"step": (&run{}).step}).
			Parse(fmt.Sprintf("{{step %d}}", s.nodes-before)))
		n.List.Nodes = append(count.Root.Nodes, n.List.Nodes...)
	case *parse.TemplateNode:
		s.err = errors.New("define, block and template are not supported; repeat the text")
	case *parse.PipeNode:
		for _, command := range n.Cmds {
			s.walkCommand(command)
		}
	}
}

func (s *scanner) walkBranch(n *parse.BranchNode) {
	s.walk(n.Pipe)
	s.walk(n.List)
	s.walk(n.ElseList)
}

func (s *scanner) walkCommand(n *parse.CommandNode) {
	for _, arg := range n.Args {
		s.walk(arg)
	}
	var lists []*[]string
	switch n.Args[0].String() {
	case "service", "nomadService":
		lists = append(lists, &s.Services)
	case "secret", "nomadVar":
		lists = append(lists, &s.Secrets)
	case "key", "variable":
		lists = append(lists, &s.Variables, &s.Required)
	case "keyOrDefault":
		lists = append(lists, &s.Variables)
	}
	for _, list := range lists {
		if name, isText := n.Args[min(1, len(n.Args)-1)].(*parse.StringNode); isText {
			*list = append(*list, name.Text)
		} else {
			s.err = fmt.Errorf("%.80s needs a name in quotes, because it is looked up before the template runs", n)
		}
	}
}
