package main

import "encoding/json"

// These types repeat those of sync/kubernetes/process.go.

const protocolVersion = 1

type conversation struct {
	in  *json.Decoder
	out *json.Encoder
}

type request struct {
	Version int
	Helm    *helmRequest
	Overlay string
}

type helmRequest struct {
	Files              map[string][]byte
	Values             []string
	Release, Namespace string
	State              *releaseState
	Sealed             map[string]string
}

type response struct {
	Path      string            `json:",omitempty"`
	Error     string            `json:",omitempty"`
	Outputs   map[string]string `json:",omitempty"`
	State     *releaseState     `json:",omitempty"`
	Generated []string          `json:",omitempty"`
}

type pathInfo struct {
	Error   string
	Missing bool
	IsDir   bool
	Data    []byte
}
