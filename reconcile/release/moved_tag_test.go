package release_test

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// moveTag commits the same files again, under the tag that the image ends:main is named after.
func moveTag(r *world.Shop, digit string) {
	r.Do("advance 1s", "")
	src, _ := r.View().Sources.Get(r.From)
	src.Value.Tag = "main"
	r.Put(state.Put(r.From, src.Version, src.Value))
	in := r.Last[r.From]
	b := *in.Bundle
	b.Revision.Commit = strings.Repeat(digit, 40)
	b.Found = []manifest.FoundStack{b.Found[0]}
	b.Found[0].TaggedImages = []string{"ends:main"}
	in.Bundle = &b
	r.Last[r.From] = in
	r.Accept(in)
}

func TestMovedTagIsResolvedAgain(t *testing.T) {
	r := world.NewShop(t, movingShop+"\n  db db:1")
	db := r.TasksOf("db")[0].ID
	r.Do("tag ends:main fixed", "")
	moveTag(r, "1")
	r.Expect("")
	r.ExpectDigests("web", "fixed fixed")
	r.ExpectDigests("worker", "fixed")
	if note := r.Stack().Outcome.Reason; note.ID != "" || r.TasksOf("db")[0].ID != db {
		t.Errorf("the note is %+v, and the tasks are %s", note, r.TaskIDs())
	}
	readGitAgain(r)

	moveTag(r, "2") // before CI has pushed
	r.Expect("")
	note := r.Stack().Outcome.Reason
	r.ExpectText(note.ID, catalog.ImageEarlierDigest)
	r.ExpectText(note.Message, "is unchanged")
	r.ExpectText(note.Next, "gitopsctl refresh shop")
	r.Refresh("", "late")
	r.Expect("")
	readGitAgain(r)
	r.ExpectDigests("web", "late late")

	r.RollBack("1111")
	r.Expect("")
	r.ExpectDigests("web", "fixed fixed")
}

func TestMovedTagRepairsARolledBackRelease(t *testing.T) {
	r := world.NewShop(t, movingShop)
	r.Do("tag ends:main crashes-web", "")
	moveTag(r, "1")
	r.Expect("shop RolledBack")
	r.ExpectDigests("web", "old old")
	r.Do("tag ends:main fixed", "")
	moveTag(r, "2")
	r.Expect("")
	r.ExpectDigests("web", "fixed fixed")
}

func TestMovedTagTakesTheCanarySteps(t *testing.T) {
	r := world.NewShop(t, "shop\n  web ends:main replicas=2 canary=1,promote")
	r.Do("tag ends:main fixed", "")
	moveTag(r, "1")
	r.SettleFor(2*time.Minute, false)
	r.ExpectText(r.Do("status", ""), catalog.RolloutPromote)
}
