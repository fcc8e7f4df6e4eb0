package main

import "encoding/json"

// These types repeat those of sync/internal/renderer.

const protocolVersion = 2

type conversation struct {
	in  *json.Decoder
	out *json.Encoder
}

type request struct {
	Version int
	Helm    *helmRequest
	Overlay string
	HCL     *hclRequest

	Substitute *substituteRequest
}

type substituteRequest struct {
	Objects           []string
	Variables, Sealed map[string]string
}

type substituted struct {
	Object, Error      string
	Unset, Collections []string
}

type derivedValue struct{ Name, Value string }

type fluxValues struct {
	Inline string
	From   []valuesItem
}

type valuesItem struct {
	Name, Text, Path string
	IsLiteral        bool
}

type hclRequest struct {
	Job       namedFile
	VarFiles  []namedFile
	Variables map[string]string
}

type namedFile struct {
	Name string
	Data []byte
}

// node is an evaluated block or attribute.
type node struct {
	Key      string   `json:",omitempty"`
	Line     int      `json:",omitempty"`
	Labels   []string `json:",omitempty"`
	IsObject bool     `json:",omitempty"`
	IsList   bool     `json:",omitempty"`
	Text     string   `json:",omitempty"`
	Children []*node  `json:",omitempty"`
}

type helmRequest struct {
	Files              map[string][]byte
	Values             []string
	Flux               *fluxValues
	Release, Namespace string
	IsUpgrade          bool
	State              *releaseState
	Sealed             map[string]string
	Inherit            []inheritance
	Reset              []string
	Set                map[string][]byte
}

type inheritance struct {
	State   *releaseState
	Renames map[string]string
}

type generatedSecret struct {
	Template       string
	Data           map[string][]byte
	Generated, Set []string
}

type response struct {
	Path      string            `json:",omitempty"`
	Error     string            `json:",omitempty"`
	Outputs   map[string]string `json:",omitempty"`
	State     *releaseState     `json:",omitempty"`
	Generated []string          `json:",omitempty"`
	Tree      *node             `json:",omitempty"`
	File      string            `json:",omitempty"`
	Line      int               `json:",omitempty"`

	Chart        string                      `json:",omitempty"`
	ChartVersion string                      `json:",omitempty"`
	Secrets      map[string]*generatedSecret `json:",omitempty"`
	Used         []string                    `json:",omitempty"`

	Deciding    []string                `json:",omitempty"`
	Substituted []substituted           `json:",omitempty"`
	Derived     map[string]derivedValue `json:",omitempty"`
}

type pathInfo struct {
	Error   string
	Missing bool
	IsDir   bool
	Data    []byte
}
