package taskops

import (
	"context"
	"fmt"
	"io"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/tasks/tarcopy"
)

const maxPath = 4096

func (h handlers) copyFiles(ctx context.Context, r api.Reader, req api.CopyRequest) (api.Transfer, error) {
	if req.Path == "" || len(req.Path) > maxPath {
		return nil, api.Invalidf("cp needs a container path of 1 to %d bytes", maxPath)
	}
	what := "copy from " + req.Path
	if req.Upload {
		what = "copy to " + req.Path
	}
	remote, pid, err := h.locate(ctx, r, req.TaskAccess, what)
	if remote != nil || err != nil {
		return relay(api.CopyFiles, remote, req), err
	}
	place := tarcopy.Place{Root: fmt.Sprintf("/proc/%d/root", pid), Path: req.Path}
	return func(_ context.Context, in io.Reader, out io.Writer) error {
		if req.Upload {
			return tarcopy.Unpack(in, "", place, req.KeepOwners)
		}
		return tarcopy.Pack(out, place)
	}, nil
}
