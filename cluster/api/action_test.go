package api

import (
	"slices"
	"testing"
)

// Most traits waive a check, so each use has to be confirmed here.
func TestActionTraits(t *testing.T) {
	for trait, kinds := range map[Trait][]OperationKind{
		KeepsDeployed: {
			OpNodeDrain, OpNodeResume, OpNodeLabel, OpNodeRemove, OpNodeConfirmGone, OpVolumeForget,
			BackUpVolumes.Kind, RestoreVolumes.Kind, RecoverVolumes.Kind, ImportVolumes.Kind, MoveVolume.Kind,
			CancelVolumeOperation.Kind, ChooseVolume.Kind, AcceptVolume.Kind, ResetVolume.Kind, FailOver.Kind,
			RecoverCopy.Kind, AbortEject.Kind,
		},
		FollowsGit: {OpResume, OpUnpin, OpRetry},
		RunsWhilePaused: {
			OpRestoreApprove, OpSync, OpApprove, OpSourceAdd, OpNodeConfirmGone, OpNodeRemove, OpAccessCreate,
			OpAccessRemove, SetSource.Kind,
		},
		RunsBesideOldNodes: {OpRestoreApprove, OpNodeRemove, OpNodeConfirmGone, OpAccessRemove, OpTokenRemove},
		RunsLocally:        {OpRestart, Stop.Kind, Start.Kind},
		MovesTasks:         {OpNodeDrain, OpNodeLabel, OpNodeRemove, MoveVolume.Kind},
		forceApproves:      {OpRollback, RollBackWithData.Kind, OpResume, OpUnpin, OpRetry},
		takesSource: {
			OpSecretSet, OpRegistryLogin, OpRegistryLogout, CreateSOPSKey.Kind, ImportSOPSKeys.Kind,
			RemoveSOPSKey.Kind,
		},
		takesStack:     {OpSecretSet, OpRegistryLogin, OpRegistryLogout},
		precedesTarget: {Stop.Kind, Start.Kind},
		runsCommand:    {OpRun, OpRunEnd, OpExec},
	} {
		for _, a := range actions {
			if got, want := a.kind.Has(trait), slices.Contains(kinds, a.kind); got != want {
				t.Errorf("%s has trait %d: got %t, want %t", a.kind, trait, got, want)
			}
		}
		if OperationKind("unknown").Has(trait) {
			t.Errorf("an unknown kind has trait %d", trait)
		}
	}
}

func TestEachKindIsDeclaredOnce(t *testing.T) {
	seen := map[OperationKind]bool{}
	for _, a := range actions {
		if seen[a.kind] {
			t.Errorf("%s is declared twice", a.kind)
		}
		seen[a.kind] = true
	}
}
