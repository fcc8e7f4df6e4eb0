package datasafety

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
)

func (s *site) restartTask() {
	r, _ := s.View().Reports.Get(s.task.ID)
	r.Value.Attempt++
	s.apply(state.Item{state.Set(s.task.ID, r.Value)})
}

func (s *site) restartAgent() { clear(s.watch.usages) }

func (s *site) surveyForAMinute() {
	for _, u := range s.watch.usages {
		u.scanned = u.scanned.Add(-time.Minute)
	}
	s.survey()
}

func TestOlderCopyIsNotTheData(t *testing.T) {
	for name, use := range map[string]func(*site){
		"task restarted":  (*site).restartTask,
		"agent restarted": (*site).restartAgent,
		"written": func(s *site) {
			s.shell("until [ volumes/pg/rows -nt snapshot/.gitopsd-identity/*pg ]; do echo >>volumes/pg/rows; done")
			s.surveyForAMinute()
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, state.Format)
			s.shell("cp -a volumes snapshot")
			use(s)
			s.expect("")
			s.shell("mv volumes newest; mv snapshot volumes")
			s.restartAgent()
			s.expect("older copy")
			s.expect("older copy")
			if err := s.accept(pgKey); err != nil {
				t.Fatal(err)
			}
			s.expect("")
			s.survey()                                  // the first one has only adopted the generation of the disk
			s.shell("rm -r volumes; mv newest volumes") // it lacks the writes since the acceptance
			s.expect("older copy")
		})
	}
}

func TestOlderCopyDoesNotCatchUpWithoutALeader(t *testing.T) {
	s := newSite(t, state.Format)
	old := s.View()
	s.shell("cp -a volumes snapshot")
	s.restartTask()
	s.survey()
	s.shell("rm -r volumes; mv snapshot volumes")
	for range 5 {
		s.restartAgent()
		s.watch.survey(old)
	}
	s.expect("older copy")
}

func TestOldFilesBelowTheDiskOfOneVolume(t *testing.T) {
	s := newSite(t, state.Format)
	s.shell("mv volumes/pg below; cp -a below disk; ln -s ../disk volumes/pg")
	s.restartTask()
	s.expect("")
	s.shell("ln -sfn ../below volumes/pg")
	s.expect("older copy")
	s.shell("until [ below/rows -nt volumes/.gitopsd-identity/*pg ]; do cp disk/rows below; done")
	s.expect("")
}

func TestCurrentCopyRaisesNoAlarm(t *testing.T) {
	for name, happen := range map[string]func(*site){
		"power cut before the proposal": func(s *site) {
			s.restartTask()
			s.watch.survey(s.View())
		},
		"cluster state restored": func(s *site) {
			vol, _ := s.View().Volumes.Get(pgKey)
			old, _ := identity.Get(s.View(), vol.Value)
			s.restartTask()
			s.survey()
			s.apply(state.Item{identity.Records.OnNode("n1").Set("volume/pg", old.Value)})
		},
		"copied while the task is stopped": func(s *site) {
			s.watch.processes = func(string) []int { return nil }
			s.shell("echo >volumes/pg/rows; cp -a volumes copy")
			s.restartAgent()
			s.surveyForAMinute()
			s.shell("rm -r volumes; mv copy volumes")
		},
		"emptied, then copied": func(s *site) {
			s.shell("rm volumes/pg/rows")
			s.survey()
			s.shell("mv volumes old; cp -a old volumes")
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, state.Format)
			happen(s)
			s.restartAgent()
			s.expect("")
			s.expect("")
		})
	}
}

func TestIdleVolumeKeepsItsGeneration(t *testing.T) {
	s := newSite(t, state.Format)
	s.shell("cp -a volumes before")
	index := s.View().Index
	s.surveyForAMinute()
	s.shell("diff -r before volumes")
	if s.View().Index != index {
		t.Error("an idle node wrote to the log")
	}
}

func TestGenerationsBeginWithTheUpgrade(t *testing.T) {
	s := newSite(t, volumeid.GenerationFormat-1)
	s.shell("cp -a volumes snapshot")
	s.format = volumeid.GenerationFormat
	s.deploy(s.stack)
	s.expect("")
	s.shell("rm -r volumes; mv snapshot volumes")
	s.expect("older copy")
}

// After a reboot, no container is left to show which directory it used.
func TestCopyThatNoAgentSaw(t *testing.T) {
	const copyAll, swap = "cp -a volumes copy", "mv volumes original; mv copy volumes"
	stopTasks := func(s *site) {
		if err := RecordStop(string(s.watch.disk.(volumeid.Dir))); err != nil {
			s.Fatal(err)
		}
	}
	for name, tt := range map[string]struct {
		happen  func(*site)
		problem string
	}{
		"power cut":      {func(*site) {}, ""},
		"stopped first":  {func(s *site) { stopTasks(s); s.shell(copyAll + ";" + swap) }, ""},
		"stopped later":  {func(s *site) { s.shell(copyAll); stopTasks(s); s.shell(swap) }, "was copied while"},
		"stopped at end": {func(s *site) { s.shell(copyAll + ";" + swap); stopTasks(s) }, "was copied while"},
		"start was not reported yet": {func(s *site) {
			s.watch.processes = func(string) []int { return []int{os.Getpid()} }
			s.apply(state.Item{state.Set(s.task.ID, state.Report{})})
			s.survey()
			s.shell(copyAll + ";" + swap)
		}, "was copied while"},
		"service was stopped": {func(s *site) {
			s.watch.processes = func(string) []int { return nil }
			s.survey()
			s.shell(copyAll + ";" + swap)
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, state.Format)
			tt.happen(s)
			s.shell(`sed -i 's/"usedBy":"[^"]*"/"usedBy":"earlier"/' volumes/.gitopsd-identity/*pg`)
			s.restartAgent()
			s.expect(tt.problem)
			s.expect(tt.problem)
			if tt.problem == "" {
				return
			}
			if advice := missingNotices(s.View(), plan.Now{})[0].Action; !strings.Contains(advice, "put the original") {
				t.Errorf("the advice is %q", advice)
			}
			s.shell("mv volumes copy; mv original volumes")
			s.expect("")
		})
	}
}
