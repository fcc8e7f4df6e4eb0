#include "textflag.h"

#define SYS_ppoll 73
#define POLLIN 1

// keeperEntry is the program's entry point, if the linker is told so. See checks.go.
TEXT keeperEntry(SB),NOSPLIT|NOFRAME,$0
	MOVD	0(RSP), R0		// argc
	CMP	$3, R0
	BNE	start
	MOVD	16(RSP), R0		// argv[1]
	MOVWU	(R0), R0
	MOVD	$0x63656863, R1		// "chec"
	CMP	R1, R0
	BNE	start

	MOVD	$(POLLIN<<32), R1	// struct pollfd{fd: 0, events: POLLIN}
	SUB	$16, RSP, R0
	MOVD	R1, (R0)
	MOVD	$1, R1
	MOVD	$0, R2			// no timeout
	MOVD	$0, R3			// no signal mask
	MOVD	$SYS_ppoll, R8
	SVC				// if it fails, the read in Go waits instead

start:
	JMP	_rt0_arm64_linux(SB)
