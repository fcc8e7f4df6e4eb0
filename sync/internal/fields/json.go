package fields

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/plain"
)

const maxJSONDepth = 64

// FromJSON parses a JSON value, without the nulls in its objects. Its fault quotes no value.
func FromJSON(key string, data []byte) (*Node, *diag.Fault) {
	data = plain.Text(data)
	if failure, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(data, new(json.RawMessage))); ok {
		return nil, diag.Faultf(diag.LineAt(data, max(0, int(failure.Offset)-1)), "json-syntax", "invalid JSON: %v", failure)
	}
	if !utf8.Valid(data) {
		return nil, diag.Faultf(0, "json-syntax", "invalid UTF-8; save the file as UTF-8")
	}
	p := jsonParser{Decoder: json.NewDecoder(bytes.NewReader(data)), data: data, line: 1}
	p.UseNumber()
	n, _ := p.readValue(key, 0)
	if p.isTooDeep {
		return nil, diag.Faultf(p.line, "limit", "the file is nested more than %d levels deep", maxJSONDepth)
	}
	return n, nil
}

// jsonParser reads valid JSON.
type jsonParser struct {
	*json.Decoder
	data      []byte
	offset    int64 // up to which lines were counted
	line      int
	isTooDeep bool
}

func (p *jsonParser) next() json.Token {
	token, _ := p.Token() // the text is valid
	p.line += bytes.Count(p.data[p.offset:p.InputOffset()], []byte("\n"))
	p.offset = p.InputOffset()
	return token
}

func (p *jsonParser) readValue(key string, depth int) (_ *Node, isNull bool) {
	token := p.next()
	n := &Node{Key: key, Line: p.line, IsObject: token == json.Delim('{'), IsList: token == json.Delim('[')}
	if !n.IsObject && !n.IsList {
		if token != nil {
			n.Text = fmt.Sprint(token)
		}
		return n, token == nil
	}
	for p.isTooDeep = depth == maxJSONDepth; !p.isTooDeep && p.More(); {
		if n.IsObject {
			key, _ = p.next().(string)
		}
		if child, isNull := p.readValue(key, depth+1); !isNull || n.IsList {
			n.Children = append(n.Children, child)
		}
	}
	p.next()
	return n, false
}

// Weight returns how much a tree counts toward the limits of a stack.
func (n *Node) Weight() diag.Weight {
	w := diag.Weight{Values: 1, Bytes: len(n.Text)}
	for _, child := range n.Children {
		own := child.Weight()
		w.Values, w.Bytes = w.Values+own.Values, w.Bytes+own.Bytes
	}
	return w
}
