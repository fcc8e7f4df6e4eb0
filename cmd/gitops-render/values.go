package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/fluxcd/pkg/apis/meta"
	flux "github.com/fluxcd/pkg/chartutil"
	"github.com/go-logr/logr"
	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// mergeValues returns the values of a release, with a token for each sealed value.
func (s *stableValues) mergeValues(req *helmRequest) (map[string]any, error) {
	values := map[string]any{}
	for _, text := range req.Values {
		more, err := loader.LoadValues(strings.NewReader(text))
		if err != nil {
			return nil, fmt.Errorf("read the values: %w", err)
		}
		values = loader.MergeMaps(values, more)
	}
	if req.Flux == nil {
		return values, nil
	}
	inline, err := common.ReadValues([]byte(req.Flux.Inline))
	if err != nil {
		return nil, fmt.Errorf("read the values: %w", err)
	}
	var items itemTexts
	var refs []meta.ValuesReference
	for i, item := range req.Flux.From {
		text, err := s.itemText(item)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", item.Name, err)
		}
		items.texts = append(items.texts, text)
		refs = append(refs, meta.ValuesReference{
			Kind: "ConfigMap", Name: strconv.Itoa(i), TargetPath: item.Path, Literal: item.IsLiteral,
		})
	}
	more, err := flux.ChartValuesFromReferences(context.Background(), logr.Discard(), items, "", inline, refs...)
	if failed, ok := errors.AsType[*flux.ErrValuesReference](err); ok { // its text may quote a secret
		i, _ := strconv.Atoi(failed.Name.Name)
		return nil, fmt.Errorf("%s is not YAML, or its targetPath does not fit the other values", req.Flux.From[i].Name)
	}
	return loader.MergeMaps(values, more), err
}

// itemText returns the text of an item of valuesFrom. A sealed value keeps its token only if the syntax of `helm --set`
// leaves it as it is; otherwise what it becomes is secret.
func (s *stableValues) itemText(item valuesItem) (string, error) {
	if item.Path == "" {
		return item.Text, nil
	}
	set, parsed := flux.ReplacePathValue, common.Values{}
	if item.IsLiteral {
		set = flux.ReplacePathLiteralValue
	}
	text := s.known().reveal(item.Text)
	if set(parsed, "value", text) != nil {
		return "", errors.New("`helm --set` cannot read the value, as if it has a comma; add literal: true to the item")
	}
	_, isText := parsed["value"].(string)
	number, _ := parsed["value"].(int64)
	if text == item.Text || len(parsed) == 1 && (isText || number != 0) && fmt.Sprint(parsed["value"]) == text {
		return item.Text, nil
	}
	mapTexts(map[string]any(parsed), func(part string) any {
		if part != "" {
			s.derived = append(s.derived, part)
		}
		return part
	})
	return text, nil
}

// itemTexts serves the items of valuesFrom to Flux as ConfigMaps, named by their index.
type itemTexts struct {
	client.Client
	texts []string
}

func (c itemTexts) Get(_ context.Context, key client.ObjectKey, into client.Object, _ ...client.GetOption) error {
	i, err := strconv.Atoi(key.Name)
	if data, ok := into.(*corev1.ConfigMap); ok && err == nil {
		data.Data = map[string]string{"values.yaml": c.texts[i]}
	}
	return err
}

// mapTexts returns a copy of a decoded document in which each string is replaced. Keys stay strings.
func mapTexts(v any, f func(string) any) any {
	switch v := v.(type) {
	case string:
		return f(v)
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = mapTexts(v[i], f)
		}
		return out
	case map[string]any:
		out := make(map[string]any, len(v))
		for key, value := range v {
			out[fmt.Sprint(f(key))] = mapTexts(value, f)
		}
		return out
	}
	return v
}
