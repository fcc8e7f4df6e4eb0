// Package renderer runs gitops-render, the confined program with Helm, Kustomize and HCL. The program is a module of
// its own, so cmd/gitops-render/protocol.go repeats these types.
package renderer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/internal/fields"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	programName = "gitops-render"
	// protocolVersion changes when the two programs must be upgraded together.
	protocolVersion = 2
	maxOutput       = 16 << 20
	maxMemory       = 768 << 20 // enforced by the program
)

// outOfMemory matches what the program prints at its limit, and what Go prints if the kernel's limit comes first.
var outOfMemory = regexp.MustCompile(`out of memory|cannot allocate memory|goroutine stack exceeds`)

// Timeout limits one run.
var Timeout = time.Minute

// Request asks for one rendering.
type Request struct {
	Version int
	Helm    *HelmRequest `json:",omitempty"`
	HCL     *HCLRequest  `json:",omitempty"`
	Overlay string       `json:",omitempty"` // directory of a kustomization

	Substitute *SubstituteRequest `json:",omitempty"`
}

// SubstituteRequest asks for the substitution of a Flux Kustomization's postBuild.
type SubstituteRequest struct {
	Objects   []string // JSON
	Variables map[string]string
	Sealed    map[string]string // values by token; empty if unknown
}

// Substituted is the result for one object.
type Substituted struct {
	Object, Error string
	Unset         []string // variables without a default
	Collections   []string // tokens that stand for a whole list or mapping
}

// DerivedValue is the result of a function of a sealed variable.
type DerivedValue struct{ Name, Value string }

// FluxValues are the values of a HelmRelease.
type FluxValues struct {
	Inline string // YAML
	From   []ValuesItem
}

// ValuesItem is one item of valuesFrom.
type ValuesItem struct {
	Name       string // for messages
	Text, Path string
	IsLiteral  bool
}

// HCLRequest is a Nomad job with its variables.
type HCLRequest struct {
	Job       NamedFile
	VarFiles  []NamedFile
	Variables map[string]string
}

// NamedFile is a file of the repository.
type NamedFile struct {
	Name string
	Data []byte
}

// HelmRequest is a chart with its values.
type HelmRequest struct {
	Files              map[string][]byte
	Values             []string    // YAML; later ones win
	Flux               *FluxValues `json:",omitempty"` // merged last
	Release, Namespace string
	IsUpgrade          bool              `json:",omitempty"`
	State              json.RawMessage   `json:",omitempty"`
	Sealed             map[string]string // values by token; empty if unknown

	// Changes of the state, in the order in which they apply. Keys are named as by [manifest.GeneratedName].
	Inherit []manifest.Inheritance `json:",omitempty"`
	Reset   []string               `json:",omitempty"`
	Set     map[string][]byte      `json:",omitempty"`
}

// Response is a request for a path, or else the result.
type Response struct {
	Path string

	Error        string
	Outputs      map[string]string // YAML by template
	State        json.RawMessage
	Generated    []string
	Chart        string // its name
	ChartVersion string
	Secrets      map[string]manifest.GeneratedSecret
	Used         []string // the names of Reset and Set that the release has
	Deciding     []string // the tokens whose real values cause Error

	Substituted []Substituted
	Derived     map[string]DerivedValue // by token

	Tree *fields.Node // of HCL
	File string       // of an error in HCL
	Line int
}

// PathInfo answers a request for a path.
type PathInfo struct {
	Error   string
	Missing bool
	IsDir   bool
	Data    []byte
}

// findProgram looks beside this program, then in PATH.
func findProgram() (string, error) {
	if self, err := os.Executable(); err == nil {
		if path, err := exec.LookPath(filepath.Join(filepath.Dir(self), programName)); err == nil {
			return path, nil
		}
	}
	path, err := exec.LookPath(programName)
	if err != nil {
		return "", errors.New("this format needs the program " + programName + "; install it beside gitopsd and gitopsctl")
	}
	return path, nil
}

// running limits the programs that run at once, each of which may use much memory.
var running = make(chan struct{}, min(2, runtime.NumCPU()))

type nestedKey struct{}

// Nested returns the context for a run inside the answer to another. It takes that run's place, which waits meanwhile.
func Nested(ctx context.Context) context.Context { return context.WithValue(ctx, nestedKey{}, true) }

// Run returns the result of a request. An error means that the program gave none, which may not happen again.
func Run(ctx context.Context, req Request, answer func(path string) PathInfo) (res Response, err error) {
	program, err := findProgram()
	if err != nil {
		return res, err
	}
	if ctx.Value(nestedKey{}) == nil {
		select {
		case running <- struct{}{}:
			defer func() { <-running }()
		case <-ctx.Done():
			return res, ctx.Err()
		}
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program)
	var stderr headBuffer
	cmd.Env, cmd.Stderr = []string{"GOTRACEBACK=none"}, &stderr
	stdin, err := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	if err := errors.Join(err, outErr); err != nil {
		return res, err
	}
	if err := cmd.Start(); err != nil {
		return res, err
	}
	// A chart must not inherit the agent's low OOM score. Other systems lack the file.
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", cmd.Process.Pid), []byte("0"), 0)
	limited := &io.LimitedReader{R: stdout, N: maxOutput}
	send, receive := json.NewEncoder(stdin), json.NewDecoder(limited)
	req.Version = protocolVersion
	for err = send.Encode(req); err == nil; err = send.Encode(answer(res.Path)) {
		res = Response{}
		if err = receive.Decode(&res); err != nil || res.Path == "" || answer == nil {
			break
		}
	}
	isLate := ctx.Err() != nil
	if err == nil || limited.N == 0 {
		cancel()
	}
	_ = cmd.Wait() // the response is the result
	switch {
	case err == nil:
		return res, nil
	case isLate:
		return res, fmt.Errorf("rendering took longer than %s; look for a loop in the templates", Timeout)
	case limited.N == 0:
		return res, fmt.Errorf("the rendered output exceeds %d MiB; look for a loop in the templates", maxOutput>>20)
	case outOfMemory.MatchString(stderr.String()):
		return res, fmt.Errorf("rendering needs more than %d MiB of memory; look for a loop in the templates", maxMemory>>20)
	}
	line, _, _ := strings.Cut(stderr.String(), "\n")
	return res, fmt.Errorf("%s failed (%s): %s", programName, cmd.ProcessState, line)
}

// headBuffer keeps the beginning of what is written to it.
type headBuffer struct{ buf bytes.Buffer }

func (b *headBuffer) String() string { return b.buf.String() }

func (b *headBuffer) Write(p []byte) (int, error) {
	const size = 500
	b.buf.Write(p[:max(0, min(len(p), size-b.buf.Len()))])
	return len(p), nil
}
