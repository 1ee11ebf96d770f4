# Doxygen's input filter: marks the ordinary comments of the public headers as documentation.

# The opening comment and each "==== Title ====" start a group.
1s|^/\* (\w+)\.h:|/** @defgroup section_\1 \1.h\n * @{\n * %\1.h:|
s|^/\* ==== ((\w+).*) ====|/** @} */\n/** @defgroup section_\L\2\E \1\n * @{|
$a /** @} */

# The rows of PAWL_RESULT_MAP become the enum that the preprocessor makes of them.
/^enum pawl_result \{/,/^\};/c };
s|^(#define PAWL_RESULT_MAP\(X\)).*|\1\nenum pawl_result {|
s|^ +X\((\w+), (-?[0-9]+), (\w+), "(.*)"\).*|PAWL_\1 = \2, /**< \u\4. Class: #PAWL_CLASS_\3. */|

# A comment describes the code before it on the same line, or else the next declaration.
s|([^ ] +)/\* |\1/**< |
s|^( *)/\* |\1/** |

# These are text, not Doxygen commands.
s/(@(resource|token|owner)|@host[,.]|\\x|%s)/\\\1/g
