package decide_test

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// moveTag commits the same files again, under the tag that the image ends:main is named after.
func (r *releaseWorld) moveTag(digit string) {
	r.do("advance 1s", "")
	src, _ := r.view().Sources.Get(r.from)
	src.Value.Tag = "main"
	r.put(state.Put(r.from, src.Version, src.Value))
	in := r.last[r.from]
	b := *in.Bundle
	b.Revision.Commit = strings.Repeat(digit, 40)
	b.Found = []manifest.FoundStack{b.Found[0]}
	b.Found[0].TaggedImages = []string{"ends:main"}
	in.Bundle = &b
	r.last[r.from] = in
	r.accept(in)
}

func TestMovedTagIsResolvedAgain(t *testing.T) {
	r := newReleaseWorld(t, movingShop+"\n  db db:1")
	db := r.tasksOf("db")[0].ID
	r.do("tag ends:main fixed", "")
	r.moveTag("1")
	r.expect("")
	r.expectDigests("web", "fixed fixed")
	r.expectDigests("worker", "fixed")
	if note := r.stack().Outcome.Reason; note.ID != "" || r.tasksOf("db")[0].ID != db {
		t.Errorf("the note is %+v, and the tasks are %s", note, r.taskIDs())
	}
	r.readGitAgain()

	r.moveTag("2") // before CI has pushed
	r.expect("")
	note := r.stack().Outcome.Reason
	r.expectText(note.ID, catalog.ImageEarlierDigest)
	r.expectText(note.Message, "is unchanged")
	r.expectText(note.Next, "gitopsctl refresh shop")
	r.refresh("", "late")
	r.expect("")
	r.readGitAgain()
	r.expectDigests("web", "late late")

	r.rollBack("1111")
	r.expect("")
	r.expectDigests("web", "fixed fixed")
}

func TestMovedTagRepairsARolledBackRelease(t *testing.T) {
	r := newReleaseWorld(t, movingShop)
	r.do("tag ends:main crashes-web", "")
	r.moveTag("1")
	r.expect("shop RolledBack")
	r.expectDigests("web", "old old")
	r.do("tag ends:main fixed", "")
	r.moveTag("2")
	r.expect("")
	r.expectDigests("web", "fixed fixed")
}

func TestMovedTagTakesTheCanarySteps(t *testing.T) {
	r := newReleaseWorld(t, "shop\n  web ends:main replicas=2 canary=1,promote")
	r.do("tag ends:main fixed", "")
	r.moveTag("1")
	r.settleFor(2*time.Minute, false)
	r.expectText(r.do("status", ""), catalog.RolloutPromote)
}
