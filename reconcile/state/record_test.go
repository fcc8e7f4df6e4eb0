package state

import (
	"encoding/json"
	"reflect"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
)

type testPart struct {
	Name string `json:"name"`
	Size int    `json:"size,omitempty"`
}

type testRecord struct {
	Phase  string              `json:"phase,omitempty"`
	Main   *testPart           `json:"main,omitempty"`
	Parts  []testPart          `json:"parts,omitempty"`
	ByNode map[string]testPart `json:"byNode,omitempty"`
}

const testRecords Records[testRecord] = "test"

func viewWith(t *testing.T, changes ...Change) *View {
	t.Helper()
	s := Fork(&View{Format: Format})
	if _, err := s.Try(epoch, []Item{changes}); err != nil {
		t.Fatal(err)
	}
	return s.View()
}

func rawRecord(key, data string) Change { return Set(key, Record{Data: json.RawMessage(data)}) }

func TestRewriteKeepsUnknownFields(t *testing.T) {
	Declare(testRecords)
	for _, tt := range []struct {
		name, stored string
		edit         func(*testRecord)
		want         string
	}{
		{"top level", `{"phase":"a","new":{"n":9007199254740993}}`, func(r *testRecord) { r.Phase = "b" },
			`{"new":{"n":9007199254740993},"phase":"b"}`},
		{"a known field is cleared", `{"phase":"a","new":1}`, func(r *testRecord) { r.Phase = "" }, `{"new":1}`},
		{"nested", `{"main":{"name":"a","size":1,"new":1}}`, func(r *testRecord) { r.Main.Size = 0 },
			`{"main":{"name":"a","new":1}}`},
		{"its parent is removed", `{"main":{"name":"a","new":1}}`, func(r *testRecord) { r.Main = nil }, `{}`},
		{"map", `{"byNode":{"a":{"name":"a","new":1},"b":{"name":"b","new":2}}}`,
			func(r *testRecord) { r.ByNode = map[string]testPart{"b": {Name: "c"}} }, `{"byNode":{"b":{"name":"c","new":2}}}`},
		{"list", `{"parts":[{"name":"a","new":1},{"name":"b","new":2}]}`,
			func(r *testRecord) { r.Parts = []testPart{{Name: "b"}, {Name: "c"}} }, `{"parts":[{"name":"b","new":2},{"name":"c"}]}`},
		{"unreadable", `{"phase":7,"new":1}`, func(r *testRecord) { r.Phase = "b" }, `{"phase":"b"}`},
	} {
		for _, kind := range []Records[testRecord]{testRecords, testRecords.OnNode("n1")} {
			v := viewWith(t, rawRecord(kind.Key("x"), tt.stored))
			e, _ := kind.Get(v, "x")
			tt.edit(&e.Value)
			for _, change := range []Change{kind.Put("x", e.Version, e.Value), kind.Set("x", e.Value)} {
				after := viewWith(t, Set(change.Key, recordOf(t, Command{Items: []Item{{change}}}.Adapt(v))))
				if got := after.Records.Ref(change.Key).Value.Data; string(got) != tt.want {
					t.Errorf("%s: %s became %s, want %s", tt.name, tt.stored, got, tt.want)
				}
				if !kind.Has(after, "x", e.Value) {
					t.Errorf("%s: the record differs from the value, so it would be written again", tt.name)
				}
			}
		}
	}
}

func recordOf(t *testing.T, c Command) (r Record) {
	if err := decode(c.Items[0][0].Object, &r); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestUnreadableHoldStillHolds(t *testing.T) {
	web, db := Task{Service: "web"}, Task{Service: "db"}
	for _, tt := range []struct {
		stored        string
		covers, stops []Task
		locks         []string
	}{
		{stored: `{"reason":7,"targets":[{"service":"db"}],"volumes":["v"]}`, covers: []Task{db}, stops: []Task{db}, locks: []string{"v"}},
		{stored: `{"reason":7}`, covers: []Task{web, db}, stops: []Task{web, db}},
		{stored: `{"targets":[{"service":"db","slot":"all"}]}`, covers: []Task{web, db}},
		{stored: `{"targets":[{"service":"db"}],"volumes":{}}`, covers: []Task{db}, stops: []Task{db}, locks: []string{"own"}},
		{stored: `"stop"`, covers: []Task{web, db}, locks: []string{"own"}},
	} {
		v := viewWith(t, rawRecord(Holds.Key("shop/user"), tt.stored),
			Set("own", Volume{Stack: "shop"}), Set("other", Volume{Stack: "blog"}))
		e, ok := Holds.Get(v, "shop/user")
		hold := e.Value
		if !ok || hold.Reason.ID != catalog.RecordUnreadable || !Holds.HasUnreadable(v) || !slices.Equal(hold.Volumes, tt.locks) {
			t.Errorf("%s is read as %+v (%t)", tt.stored, hold, ok)
		}
		for _, task := range []Task{web, db} {
			is := func(other Task) bool { return reflect.DeepEqual(task, other) }
			if hold.Covers(task.Service) != slices.ContainsFunc(tt.covers, is) || hold.Stops(task) != slices.ContainsFunc(tt.stops, is) {
				t.Errorf("%s covers %s: %t, stops it: %t", tt.stored, task.Service, hold.Covers(task.Service), hold.Stops(task))
			}
		}
	}
}
