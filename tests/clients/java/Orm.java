// Hibernate does what applications do with it, and prints what it sees: a server and a cluster say the same.
import jakarta.persistence.CascadeType;
import jakarta.persistence.ElementCollection;
import jakarta.persistence.Entity;
import jakarta.persistence.EnumType;
import jakarta.persistence.Enumerated;
import jakarta.persistence.FetchType;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.Index;
import jakarta.persistence.Lob;
import jakarta.persistence.LockModeType;
import jakarta.persistence.ManyToMany;
import jakarta.persistence.ManyToOne;
import jakarta.persistence.OneToMany;
import jakarta.persistence.OptimisticLockException;
import jakarta.persistence.OrderBy;
import jakarta.persistence.Table;
import jakarta.persistence.Version;
import java.math.BigDecimal;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.UUID;
import org.hibernate.SessionFactory;
import org.hibernate.cfg.Configuration;

public class Orm {
    private static SessionFactory sessions;

    /** The URL's start, `jdbc:mariadb:`, the database, and what follows in the URL. */
    public static void main(String[] arguments) {
        String place = arguments[0] + "//127.0.0.1:" + System.getenv("SL_PORT") + "/" + arguments[1] + arguments[2];
        // Made, looked at, and brought up to date by one that finds it there.
        for (String way : List.of("create", "validate", "update")) {
            if (sessions != null) {
                sessions.close();
            }
            sessions = configuration(place).setProperty("hibernate.hbm2ddl.auto", way).buildSessionFactory();
        }
        write();
        read();
        change();
        sessions.close();
        System.out.println("ok");
    }

    private static Configuration configuration(String place) {
        return new Configuration()
            .setProperty("hibernate.connection.url", place)
            // MySQL's driver would have it write MySQL's newest SQL.
            .setProperty("hibernate.dialect", "org.hibernate.dialect.MariaDBDialect")
            .setProperty("hibernate.connection.username", System.getenv("SL_USER"))
            .setProperty("hibernate.connection.password", System.getenv("SL_PASSWORD"))
            // Both drivers use TLS by default, and the single server has none.
            .setProperty("hibernate.connection.sslMode", "DISABLED")
            .setProperty("hibernate.jdbc.batch_size", "20")
            .setProperty("hibernate.jdbc.fetch_size", "3")
            .addAnnotatedClass(Customer.class)
            .addAnnotatedClass(Invoice.class)
            .addAnnotatedClass(Product.class);
    }

    private static void say(Object... values) {
        System.out.println(List.of(values));
    }

    private static void rows(List<Object[]> rows) {
        rows.forEach(row -> System.out.println(Arrays.toString(row)));
    }

    private static void write() {
        sessions.inTransaction(session -> {
            for (String code : List.of("a", "b", "c")) {
                session.persist(new Product(code, "product " + code));
            }
            for (int number = 1; number <= 12; number++) {
                Customer customer = new Customer("customer " + number, new BigDecimal(number + ".25"));
                customer.phones.add("+1 " + number);
                customer.phones.add("+2 " + number);
                for (int invoice = 0; invoice < number % 4; invoice++) {
                    Invoice one = new Invoice(customer, new BigDecimal(10 * number + invoice));
                    one.products.add(session.find(Product.class, "abc".substring(invoice, invoice + 1)));
                    customer.invoices.add(one);
                }
                session.persist(customer);
            }
        });
    }

    private static void read() {
        sessions.inSession(session -> {
            rows(session.createSelectionQuery("select count(*), sum(credit) from Customer", Object[].class)
                .getResultList());
            List<Customer> page = session.createSelectionQuery(
                "from Customer c left join fetch c.invoices where c.credit > 3 order by c.name desc", Customer.class)
                .setFirstResult(2).setMaxResults(4).getResultList();
            page.forEach(one -> say(one.name, one.kind, one.invoices.size(), one.phones, one.photo.length));
            rows(session.createSelectionQuery(
                "select c.name, count(i), max(i.amount) from Customer c join c.invoices i join i.products p "
                    + "where p.code in ('a', 'b') group by c.name having count(i) > 1 order by c.name", Object[].class).getResultList());
            say(session.createSelectionQuery("from Customer c where exists (select 1 from Invoice i where i.customer = c "
                + "and i.amount > 100) order by c.id", Customer.class).getResultList().stream().map(one -> one.name).toList());
            say(session.createNativeQuery("select name from customer order by id limit 2", String.class).getResultList());
            Invoice first = session.createSelectionQuery("from Invoice order by amount", Invoice.class)
                .setMaxResults(1).getSingleResult();
            say(first.getCustomer().getName(), first.day, first.reference);
        });
    }

    private static void change() {
        long id = sessions.fromSession(session -> session.createSelectionQuery(
            "select id from Customer where name = 'customer 7'", Long.class).getSingleResult());
        Customer stale = sessions.fromSession(session -> session.find(Customer.class, id));
        sessions.inTransaction(session -> {
            Customer locked = session.find(Customer.class, id, LockModeType.PESSIMISTIC_WRITE);
            locked.credit = locked.credit.add(BigDecimal.ONE);
            locked.invoices.remove(0);
        });
        try {
            sessions.inTransaction(session -> {
                stale.name = "nobody";
                session.merge(stale);
            });
            say("a stale change was taken");
        } catch (OptimisticLockException expected) {
            say("stale");
        }
        try {
            sessions.inTransaction(session -> {
                session.persist(new Customer("undone", BigDecimal.ZERO));
                session.flush();
                throw new IllegalStateException("undone");
            });
        } catch (IllegalStateException expected) {
            say(expected.getMessage());
        }
        sessions.inTransaction(session -> {
            say(session.createMutationQuery("update Customer set credit = credit * 2 where kind = 'FIRM'").executeUpdate());
            say(session.createMutationQuery("delete from Product p where p.code = 'none'").executeUpdate());
            session.remove(session.find(Customer.class, id));
        });
        sessions.inSession(session -> rows(session.createSelectionQuery(
            "select c.id, c.credit, c.version from Customer c order by c.id", Object[].class).getResultList()));
    }
}

enum Kind { FIRM, PERSON }

@Entity
@Table(name = "customer", indexes = @Index(columnList = "name"))
class Customer {
    @Id @GeneratedValue(strategy = GenerationType.IDENTITY) Long id;
    String name;
    BigDecimal credit;
    @Enumerated(EnumType.STRING) Kind kind;
    LocalDateTime since = LocalDateTime.of(2026, 1, 2, 3, 4, 5);
    @Lob byte[] photo = new byte[70_000];
    @Version int version;
    @ElementCollection(fetch = FetchType.EAGER) Set<String> phones = new TreeSet<>();
    @OneToMany(mappedBy = "customer", cascade = CascadeType.ALL, orphanRemoval = true)
    @OrderBy("amount") List<Invoice> invoices = new ArrayList<>();

    Customer() {}

    Customer(String name, BigDecimal credit) {
        this.name = name;
        this.credit = credit;
        this.kind = credit.intValue() % 2 == 0 ? Kind.FIRM : Kind.PERSON;
    }

    public String getName() {
        return name;
    }
}

@Entity
class Invoice {
    // Of a sequence, where the server has them.
    @Id @GeneratedValue Long id;
    BigDecimal amount;
    LocalDate day = LocalDate.of(2026, 12, 22);
    UUID reference = new UUID(1, 2);
    @ManyToOne(fetch = FetchType.LAZY) Customer customer;
    @ManyToMany Set<Product> products = new java.util.HashSet<>();

    Invoice() {}

    Invoice(Customer customer, BigDecimal amount) {
        this.customer = customer;
        this.amount = amount;
    }

    public Customer getCustomer() {
        return customer;
    }
}

@Entity
class Product {
    @Id String code;
    String title;

    Product() {}

    Product(String code, String title) {
        this.code = code;
        this.title = title;
    }
}
