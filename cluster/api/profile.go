package api

import (
	"bytes"
	"cmp"
	"net/http"
	"runtime/pprof"
	"strconv"
	"time"

	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const maxProfileSeconds = 600

// serveProfile serves the profiles of net/http/pprof, which would also register them on the default mux. They can show
// parts of the agent's memory, so only the local socket has this route.
func serveProfile(w http.ResponseWriter, r *http.Request) error {
	var out bytes.Buffer
	var err error
	switch name := r.PathValue("name"); {
	case name == "profile":
		err = profileCPU(r, &out)
	case pprof.Lookup(name) != nil:
		err = pprof.Lookup(name).WriteTo(&out, 0)
	default:
		err = NotFoundf("profile", name, []string{"profile", "goroutine", "heap", "allocs", "threadcreate"})
	}
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	_, err = out.WriteTo(w)
	return err
}

func profileCPU(r *http.Request, out *bytes.Buffer) error {
	seconds, err := strconv.Atoi(cmp.Or(r.URL.Query().Get("seconds"), "30"))
	if err != nil || seconds < 1 || seconds > maxProfileSeconds {
		return Invalidf("seconds must be a number from 1 to %d", maxProfileSeconds)
	}
	if err := pprof.StartCPUProfile(out); err != nil {
		return Conflictf("another CPU profile is being taken")
	}
	defer pprof.StopCPUProfile()
	ctxtime.Sleep(r.Context(), time.Duration(seconds)*time.Second)
	return nil
}
