package state

import (
	"encoding/json"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// This file keeps the fields of a newer log format out of an older log, where they would halt the older nodes.
//
// Each field that was added after format 6 has a tag such as `since:"7"`, which TestFieldsNameTheirFormat enforces.
// A stack that sets such a field is blocked until all nodes read it. Other objects are written without the field.

// ForFormat returns an object as a log of the given format stores it. Compare this with the stored object, or the
// difference would be written again and again. It does not modify obj.
func ForFormat[T Object](obj *T, format int) *T {
	if NewerField(obj, format) == "" {
		return obj
	}
	out := new(T)
	if err := decode(encodeObject(obj), out); err != nil {
		panic("state: copy an object: " + err.Error()) // it was just encoded
	}
	visitNewer(reflect.ValueOf(out), format, true)
	return out
}

// NewerField returns the JSON name of a field that is set in value and needs a newer log format, or "".
func NewerField(value any, format int) string {
	if format >= Format {
		return ""
	}
	return visitNewer(reflect.ValueOf(value), format, false)
}

// visitNewer implements [NewerField], and can clear all such fields.
func visitNewer(v reflect.Value, format int, clears bool) (found string) {
	visit := func(inner reflect.Value) {
		if name := visitNewer(inner, format, clears); found == "" || name != "" && name < found {
			found = name
		}
	}
	switch v.Kind() {
	case reflect.Pointer:
		visit(v.Elem())
	case reflect.Slice:
		for i := 0; i < v.Len() && v.Type().Elem().Kind() != reflect.Uint8; i++ {
			visit(v.Index(i))
		}
	case reflect.Map:
		for _, key := range v.MapKeys() {
			item := reflect.New(v.Type().Elem()).Elem()
			item.Set(v.MapIndex(key))
			visit(item)
			if clears {
				v.SetMapIndex(key, item)
			}
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			since, _ := strconv.Atoi(field.Tag.Get("since"))
			switch {
			case !field.IsExported() || value.IsZero():
			case since <= format:
				visit(value)
			default:
				found, _, _ = strings.Cut(field.Tag.Get("json"), ",")
				if clears {
					value.SetZero()
				}
			}
		}
	}
	return found
}

// Adapt returns the command as it may be proposed after the view: its objects lack the fields that the log format
// lacks, and its records keep the fields that only a newer build knows. It does not modify c.
func (c Command) Adapt(v *View) Command {
	format, isCopy := max(v.Format, c.Format), false
	for i, item := range c.Items {
		for k, change := range item {
			object := change.adapt(v, format)
			if object == nil {
				continue
			}
			if !isCopy {
				c.Items, isCopy = slices.Clone(c.Items), true
			}
			c.Items[i] = slices.Clone(c.Items[i])
			c.Items[i][k].Object = object
		}
	}
	return c
}

// adapt returns the object that replaces that of a change, or nil.
func (c Change) adapt(v *View, format int) json.RawMessage {
	table, isKnown := tables[c.Table]
	switch {
	case !isKnown || len(c.Object) == 0:
	case c.Table == "records":
		var next Record
		if stored := v.Records.Ref(c.Key); stored != nil && decode(c.Object, &next) == nil {
			return encodeObject(new(stored.Value.withUnknownFields(c.Key, next)))
		}
	case c.Table == "specs" || c.Table == "releases": // their keys are hashes, and admission has checked them
	case format < Format:
		return table.forFormat(c.Object, format)
	}
	return nil
}

func objectForFormat[T Object](object json.RawMessage, format int) json.RawMessage {
	var obj T
	if decode(object, &obj) != nil || visitNewer(reflect.ValueOf(&obj), format, true) == "" {
		return nil
	}
	return encodeObject(&obj)
}
