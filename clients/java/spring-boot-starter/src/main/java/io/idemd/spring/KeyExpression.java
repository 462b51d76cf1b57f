package io.idemd.spring;

import io.idemd.IdemException;
import java.lang.reflect.Method;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.stream.IntStream;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.context.expression.BeanFactoryResolver;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.core.ResolvableType;
import org.springframework.expression.BeanResolver;
import org.springframework.expression.spel.ExpressionState;
import org.springframework.expression.spel.SpelEvaluationException;
import org.springframework.expression.spel.SpelMessage;
import org.springframework.expression.spel.SpelNode;
import org.springframework.expression.spel.ast.BeanReference;
import org.springframework.expression.spel.ast.OpPlus;
import org.springframework.expression.spel.ast.StringLiteral;
import org.springframework.expression.spel.ast.TypeReference;
import org.springframework.expression.spel.ast.VariableReference;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.expression.spel.support.StandardEvaluationContext;
import org.springframework.util.Assert;

/**
 * The expression of a key, a scope, a note, or one part of a fingerprint.
 *
 * <p>SpEL reads an unknown variable as null, and its {@code +} prints null and any object. Different
 * operations would then share a key. This class therefore joins the operands itself.
 */
final class KeyExpression {
    private static final int MAX_PLAIN_SCALE = 100;
    private static final Set<SpelMessage> ON_NULL = Set.of(
            SpelMessage.PROPERTY_OR_FIELD_NOT_READABLE_ON_NULL,
            SpelMessage.METHOD_CALL_ON_NULL_OBJECT_NOT_ALLOWED,
            SpelMessage.CANNOT_INDEX_INTO_NULL_VALUE);
    private static final Set<SpelMessage> IN_BEAN =
            Set.of(SpelMessage.EXCEPTION_DURING_BEAN_RESOLUTION, SpelMessage.EXCEPTION_DURING_PROPERTY_READ);

    private static final List<Class<?>> ACCEPTED = List.of(
            String.class,
            Long.class,
            Integer.class,
            Short.class,
            Byte.class,
            BigDecimal.class,
            BigInteger.class,
            Double.class,
            Float.class,
            UUID.class,
            Enum.class);

    private final String text;
    private final BeanResolver beans;
    private final Map<String, Integer> variables = new HashMap<>();
    private final Map<String, ResolvableType> types = new HashMap<>();
    private final Set<Integer> inputs = new HashSet<>();
    private final List<SpelNode> operands = new ArrayList<>();
    private boolean hasInput;

    /** The parameter names are those of {@code annotated}; an override can have other names. */
    KeyExpression(String text, Method annotated, Class<?> beanType, BeanFactory beans) {
        this.text = text;
        this.beans = new BeanFactoryResolver(beans);
        String[] names = new DefaultParameterNameDiscoverer().getParameterNames(annotated);
        for (int i = 0; i < annotated.getParameterCount(); i++) {
            variables.putIfAbsent("p" + i, i);
            variables.putIfAbsent("a" + i, i);
            if (names != null) {
                variables.put(names[i], i);
            }
        }
        variables.forEach((name, i) -> types.put(name, ResolvableType.forMethodParameter(annotated, i, beanType)));
        split(new SpelExpressionParser().parseRaw(text).getAST());
        for (int i = 0; i < operands.size(); i++) {
            hasInput |= checkInputs(operands.get(i));
            if (i > 0 && isValue(i - 1)) {
                require(
                        !isValue(i) && literal(i).matches("[^\\\\].*"),
                        "needs a separator between its values, as in #a + ':' + #b.");
            }
        }
    }

    /** Fails for a constant, which would make all calls equal. */
    KeyExpression checkInput() {
        require(hasInput, "uses no parameter. Write a parameter as #name.");
        return this;
    }

    private void split(SpelNode node) {
        if (node instanceof OpPlus && node.getChildCount() == 2) {
            split(node.getChild(0));
            split(node.getChild(1));
        } else {
            operands.add(node);
        }
    }

    /** Returns whether the node reads a parameter, a bean or a class. */
    private boolean checkInputs(SpelNode node) {
        require(!(node instanceof OpPlus), "has a nested +, which can hide a null. Move that part into a method.");
        if (node instanceof VariableReference) {
            String name = node.toStringAST();
            require(
                    variables.containsKey(name.substring(1)),
                    "has the unknown variable " + name + ". Compile with -parameters, or write #p0.");
            inputs.add(variables.get(name.substring(1)));
            return true;
        }
        boolean readsInput = node instanceof BeanReference || node instanceof TypeReference;
        for (int i = 0; i < node.getChildCount(); i++) {
            readsInput |= checkInputs(node.getChild(i));
        }
        return readsInput;
    }

    /** Fails if the declared type of a value rules out a key. */
    KeyExpression checkTypes() {
        for (Class<?> type : declaredTypes()) {
            if (!DeclaredTypes.canBe(type, ACCEPTED)) {
                throw wrongType(type);
            }
        }
        return this;
    }

    List<Class<?>> declaredTypes() {
        return operands.stream()
                .<Class<?>>map(node -> DeclaredTypes.of(node, types))
                .toList();
    }

    boolean reads(int parameter) {
        return inputs.contains(parameter);
    }

    /** Whether the value has all of a parameter. {@code #order.id} leaves out the rest of the order, such as its amount. */
    boolean hasWhole(int parameter) {
        return operands.stream()
                .filter(VariableReference.class::isInstance)
                .anyMatch(variable -> variables.get(variable.toStringAST().substring(1)) == parameter);
    }

    boolean isJoined() {
        return operands.size() > 1;
    }

    private StandardEvaluationContext context(Object[] arguments) {
        var context = new StandardEvaluationContext();
        context.setBeanResolver(beans);
        variables.forEach((name, index) -> context.setVariable(name, arguments[index]));
        return context;
    }

    /** Returns the value of an expression without +, in its own type. */
    Object evaluateUnconverted(Object[] arguments) {
        return value(operands.get(0), context(arguments));
    }

    /** Returns a string or a Long. Returns null or the empty string if one of the values is that. */
    Object evaluate(Object[] arguments) {
        var context = context(arguments);
        var joined = new StringBuilder();
        for (int i = 0; i < operands.size(); i++) {
            if (!isValue(i)) {
                joined.append(literal(i));
                continue;
            }
            Object value = normalize(value(operands.get(i), context));
            if (!isJoined() || value == null || value.equals("")) {
                return value;
            }
            joined.append(
                    i + 2 < operands.size()
                            ? escape(value.toString(), literal(i + 1).substring(0, 1))
                            : value);
        }
        return joined.toString();
    }

    /** Keeps ("a:b", "c") apart from ("a", "b:c"). */
    private static String escape(String value, String separator) {
        return value.replace("\\", "\\\\").replace(separator, "\\" + separator);
    }

    private Object value(SpelNode node, StandardEvaluationContext context) {
        try {
            return node.getValue(new ExpressionState(context));
        } catch (IdemException e) {
            throw e;
        } catch (RuntimeException e) {
            SpelMessage code = e instanceof SpelEvaluationException spel ? spel.getMessageCode() : null;
            if (code != null && ON_NULL.contains(code)) {
                return null;
            }
            // A bean can recover, so its failure must not count as permanent.
            if (usesBean(node) && (code == null || IN_BEAN.contains(code))) {
                ExecutorGuard.FAILURES.add(e);
                throw e;
            }
            // The message and the causes can quote an argument.
            throw IdemException.invalid(
                    describe("failed with " + (code == null ? e.getClass().getName() : code) + "."));
        }
    }

    private static boolean usesBean(SpelNode node) {
        return node instanceof BeanReference
                || IntStream.range(0, node.getChildCount()).anyMatch(i -> usesBean(node.getChild(i)));
    }

    private Object normalize(Object value) {
        return switch (value) {
            case null -> null;
            case String text -> text;
            case Enum<?> constant -> constant.name();
            case Long _, Integer _, Short _, Byte _ -> ((Number) value).longValue();
            case BigDecimal decimal -> {
                // 1.5 and 1.50 are the same amount. The plain form of 1e999999999 would fill the heap.
                BigDecimal shortest = decimal.stripTrailingZeros();
                yield Math.abs((long) shortest.scale()) > MAX_PLAIN_SCALE
                        ? shortest.toString()
                        : shortest.toPlainString();
            }
            case BigInteger _, Double _, Float _, UUID _ -> value.toString();
            default -> throw wrongType(value.getClass());
        };
    }

    private IdemException wrongType(Class<?> type) {
        return IdemException.invalid(
                describe("uses a " + type.getTypeName() + ". Select a string, a number, a UUID or an enum."
                        + " For bytes, write T(java.util.HexFormat).of().formatHex(#bytes)."));
    }

    private boolean isValue(int index) {
        return !(operands.get(index) instanceof StringLiteral);
    }

    private String literal(int index) {
        return (String) ((StringLiteral) operands.get(index)).getLiteralValue().getValue();
    }

    private void require(boolean condition, String problem) {
        Assert.isTrue(condition, () -> describe(problem));
    }

    String describe(String problem) {
        return "The expression \"" + text + "\" " + problem;
    }
}
