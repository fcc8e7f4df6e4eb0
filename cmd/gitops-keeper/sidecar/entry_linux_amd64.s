#include "textflag.h"

#define SYS_ppoll 271
#define POLLIN 1

// keeperEntry is the program's entry point, if the linker is told so. See checks.go.
TEXT keeperEntry(SB),NOSPLIT|NOFRAME,$0
	CMPQ	0(SP), $3		// argc
	JNE	start
	MOVQ	16(SP), AX		// argv[1]
	CMPL	(AX), $0x63656863	// "chec"
	JNE	start

	MOVQ	$(POLLIN<<32), AX	// struct pollfd{fd: 0, events: POLLIN}
	LEAQ	-16(SP), DI
	MOVQ	AX, (DI)
	MOVL	$1, SI
	XORL	DX, DX			// no timeout
	XORL	R10, R10		// no signal mask
	MOVL	$SYS_ppoll, AX
	SYSCALL				// if it fails, the read in Go waits instead

start:
	JMP	_rt0_amd64_linux(SB)
