"""The C compiler's options for the C that mypyc writes.

The user waits for pip, so the C compiler does only its cheap optimisations there. For the building machine's own
system, ``make wheels`` lets it do all, and guides it with a profile.
"""

import os

LEVEL = os.environ.get("HASHSLOT_OPTIMIZE") or "1"
"""The level of optimisation for mypyc's C: 0 for `make test-all`, 2 with a profile. The kernel always has 2."""
FLAGS = [
    f"-O{LEVEL}",
    "-ffp-contract=off",  # A fused multiplication and addition would round geo results differently.
    "-fno-plt",  # A call of Python's functions saves a jump.
    "-Wno-all",  # Python's own flags have -Wall. In files of this length, gcc checks almost as long as it optimises.
    "-Wno-format-security",  # Red Hat's flags ask for this warning, which gcc refuses without -Wall.
]
"""The compiler's last flags for mypyc's C."""
SKIPPED_PASSES = [
    *("tree-dominator-opts", "tree-pta", "tree-fre", "tree-dse", "tree-sra", "tree-bit-ccp", "tree-loop-optimize"),
    *("tree-sink", "tree-slsr", "tree-reassoc", "ipa-modref", "ipa-pure-const", "inline-functions-called-once"),
    *("dse", "forward-propagate", "move-loop-invariants", "if-conversion", "if-conversion2", "cprop-registers"),
]
"""The parts of gcc's -O1 that find little in mypyc's C, which is mostly calls and checks of their results."""
GCC_FLAGS = ["-ftrack-macro-expansion=0"]
"""Further flags that only save time. The build leaves out each one that the compiler does not know."""
if LEVEL == "1":
    GCC_FLAGS += [*(f"-fno-{name}" for name in SKIPPED_PASSES), "-freorder-blocks-algorithm=stc"]

WRITE_PROFILE = ["-fprofile-generate"]
USE_PROFILE = ["-fprofile-use", "-fprofile-correction", "-fprofile-partial-training", "-Werror=missing-profile"]
"""With partial training, gcc optimises a function that has not run as it does without a profile."""
